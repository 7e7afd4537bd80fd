package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// concurrentReads is the number of headers that Rank reads at once.
const concurrentReads = 8

var (
	errHeaderRead = errors.New("the header has been read")
	errArchived   = errors.New("the object is archived; restore it to a readable storage class")
)

// Candidate is a backup with its position in the cluster's history.
type Candidate struct {
	Entry
	// Revision and AuthRevision come from the header, whose checksum only Verify checks. They are 0 if unknown.
	Revision     int64
	AuthRevision uint64
	// Err is the error of reading the header.
	Err error
}

// Undecided reports whether the backup's rank is unknown because of a failure that may pass.
func (c Candidate) Undecided() bool {
	return errors.Is(c.Err, backup.ErrUnreadable) && !errors.Is(c.Err, errArchived) && !errors.Is(c.Err, fs.ErrNotExist)
}

// Candidates returns each cluster's complete backups, newest data first. It fails with backup.ErrUnreadable rather than
// guess the order. The error also matches fs.ErrNotExist if the store does not exist. A caller may skip a candidate
// only if Verify returns backup.ErrDamaged.
func Candidates(ctx context.Context, s Store) (map[uint64][]Candidate, error) {
	clusters, err := rankComplete(ctx, s)
	for _, ranked := range clusters {
		if i := slices.IndexFunc(ranked, Candidate.Undecided); i >= 0 {
			return nil, fmt.Errorf("find the newest backup: %s: %w", ranked[i].Name(), ranked[i].Err)
		}
	}
	return clusters, backup.Unreadable(err)
}

// Highest returns the verified backup with the highest revision of any cluster. The name is empty if
// there is none. The error matches fs.ErrNotExist if the store does not exist.
// A backup that cannot be read counts with revision 0.
func Highest(ctx context.Context, s Store) (name string, revision int64, err error) {
	clusters, err := rankComplete(ctx, s)
	for _, ranked := range clusters {
		for _, c := range ranked {
			if name == "" || c.Revision > revision {
				name, revision = c.Name(), c.Revision
			}
		}
	}
	return name, revision, err
}

func rankComplete(ctx context.Context, s Store) (map[uint64][]Candidate, error) {
	clusters, err := Catalog(ctx, s)
	if err != nil {
		return nil, err
	}
	ranked := make(map[uint64][]Candidate)
	for cluster, entries := range clusters {
		entries = slices.DeleteFunc(entries, func(e Entry) bool { return !e.Complete })
		if len(entries) > 0 {
			ranked[cluster] = Rank(ctx, s, entries, nil)
		}
	}
	return ranked, nil
}

// Rank orders one cluster's entries, newest data first. It reuses the headers in previous, an earlier result.
// A backup without a valid header ranks below only those that have both a later name and a later time.
func Rank(ctx context.Context, s Store, entries []Entry, previous []Candidate) []Candidate {
	all := readHeaders(ctx, s, entries, previous)
	ranked := slices.DeleteFunc(slices.Clone(all), func(c Candidate) bool { return c.Err != nil })
	slices.SortFunc(ranked, func(a, b Candidate) int {
		return cmp.Or(cmp.Compare(b.Revision, a.Revision), cmp.Compare(b.AuthRevision, a.AuthRevision), b.Compare(a.ID))
	})
	for _, c := range all {
		if c.Err == nil {
			continue
		}
		at := 0
		for at < len(ranked) && ranked[at].Compare(c.ID) > 0 && ranked[at].Started >= c.Started {
			at++
		}
		ranked = slices.Insert(ranked, at, c)
	}
	return ranked
}

func readHeaders(ctx context.Context, s Store, entries []Entry, previous []Candidate) []Candidate {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	known := make(map[Entry]Candidate)
	for _, c := range previous {
		if c.Complete && c.Err == nil {
			known[c.Entry] = c
		}
	}
	all, slots := make([]Candidate, len(entries)), make(chan struct{}, concurrentReads)
	var reading sync.WaitGroup
	for i, e := range slices.Backward(entries) {
		if c, ok := known[e]; ok {
			all[i] = c
			continue
		}
		slots <- struct{}{}
		reading.Go(func() {
			all[i] = readHeader(ctx, s, e)
			if errors.Is(all[i].Err, errTimeout) {
				cancel(errTimeout) // do not wait again for each remaining backup
			}
			<-slots
		})
	}
	reading.Wait()
	return all
}

// readHeader reads up to the auth record, because a change of users does not advance the revision.
func readHeader(ctx context.Context, s Store, e Entry) Candidate {
	c := Candidate{Entry: e}
	summary, err := read(ctx, s, e.ID, backup.Contents{
		Auth: func(status *pb.AuthStatusResponse) error {
			c.AuthRevision = status.AuthRevision
			return errHeaderRead
		},
		Key: func(*mvccpb.KeyValue) error { return errHeaderRead },
	})
	c.Revision = max(summary.Revision, 0)
	if !errors.Is(err, errHeaderRead) {
		c.Err = err
	}
	return c
}

// Verify reads a whole scheduled backup. Its error matches exactly one of backup.ErrDamaged, backup.ErrUnreadable and
// backup.ErrVersion. It confirms damage with a second read, in case the bytes changed in transit.
func Verify(ctx context.Context, s Getter, id ID) (backup.Summary, error) {
	if summary, err := read(ctx, s, id, backup.Contents{}); !errors.Is(err, backup.ErrDamaged) {
		return summary, err
	}
	return read(ctx, s, id, backup.Contents{})
}

// Copy writes a backup to w, and checks that it is still the one that Verify has read.
func Copy(ctx context.Context, w io.Writer, s Getter, id ID, verified backup.Summary, c backup.Contents) error {
	r, size, err := s.Get(ctx, id.Name())
	if err != nil {
		return err
	}
	again, err := backup.Copy(w, r, size, c)
	if err == nil && again.Hash != verified.Hash {
		err = errors.New("the backup was replaced during the restore")
	}
	return cmp.Or(err, r.Close())
}

func read(ctx context.Context, s Getter, id ID, c backup.Contents) (backup.Summary, error) {
	r, size, err := s.Get(ctx, id.Name())
	if err != nil {
		return backup.Summary{}, confirm(ctx, s, id, 0, err)
	}
	summary, err := backup.Read(r, size, c)
	_ = r.Close()                          // the bytes that were read are not affected
	if errors.Is(err, backup.ErrForeign) { // its name says that it was a backup
		err = fmt.Errorf("%w: its header is missing", backup.ErrDamaged)
	}
	return summary, confirm(ctx, s, id, size, err)
}

// confirm checks a finding that a backup is missing or damaged, because callers then delete or skip it. A proxy may have
// sent its own page or part of the object. Unless the listing agrees, the result matches only backup.ErrUnreadable.
func confirm(ctx context.Context, s Getter, id ID, received int64, finding error) error {
	missing := errors.Is(finding, fs.ErrNotExist)
	if !missing && !errors.Is(finding, backup.ErrDamaged) {
		return finding
	}
	switch size, exists, err := s.Stat(ctx, id.Name()); {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: the destination has disappeared", backup.ErrUnreadable)
	case err != nil:
		return backup.Unreadable(err)
	case missing == exists || size != received:
		return fmt.Errorf("%w: the download does not match the listing; check the destination and any proxy in front of it", backup.ErrUnreadable)
	}
	return finding
}
