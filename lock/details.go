package lock

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// The methods in this file read the store's history, and check no permissions.

// maxDated is how many of a lock's holders get the time of their grant. Each costs several reads of the whole queue.
const maxDated = 8

// Timeline estimates when revisions happened.
type Timeline interface {
	// Age returns the time from a revision until now, and whether that is known. Revisions that it cannot tell apart get the same age.
	Age(rev int64, now time.Time) (age time.Duration, known bool)
}

// Details are the facts about a queue entry that its stored description lacks.
type Details struct {
	// Value is the start of a value that etcd's API wrote, such as an election candidate's.
	Value string
	// Requested is when the entry was created, and Granted when it became a holder. Each is zero if it is unknown.
	Requested, Granted time.Time
}

// Details returns the details of one of a queue's entries. It omits whatever it cannot read.
func (s *Service) Details(ctx context.Context, q *Queue, e *Standing, timeline Timeline) Details {
	now := time.Now()
	timeOf := func(rev int64) time.Time {
		if rev == e.Token && e.Asked != 0 {
			return now.Add(-s.Age(e.Asked))
		}
		if age, known := timeline.Age(rev, now); known {
			return now.Add(-age)
		}
		return time.Time{}
	}
	d := Details{Value: s.Value(ctx, e, q.Revision, MaxMetadata), Requested: timeOf(e.Token)}
	if e.Holds && e.Position < maxDated {
		if rev, err := s.grantRevision(ctx, q, e.EntryRef, timeline); err == nil {
			d.Granted = timeOf(rev)
		}
	}
	return d
}

// Value returns up to limit bytes of an entry's value at a revision, if etcd's API wrote it. It returns "" after an error.
func (s *Service) Value(ctx context.Context, e *Standing, rev int64, limit int) string {
	if e.Asked != 0 {
		return ""
	}
	kv, _ := s.keyAt(ctx, e.Key, rev)
	value := kv.GetValue()
	if bytes.HasPrefix(value, []byte(queue.ValuePrefix)) {
		return ""
	}
	return string(value[:min(len(value), limit)])
}

// grantRevision finds the revision at which a holder of q got the lock, as precisely as the timeline can date it. A holder
// stays one (Q2), so a binary search works. It fails if that revision has been compacted.
func (s *Service) grantRevision(ctx context.Context, q *Queue, holder EntryRef, timeline Timeline) (int64, error) {
	now := time.Now()
	distinct := func(a, b int64) bool {
		ageA, _ := timeline.Age(a, now)
		ageB, _ := timeline.Age(b, now)
		return b-a > 1 && ageA != ageB
	}
	// The entry held the lock at high. At low it waited, or else the history is gone.
	low, high, compacted := holder.Token, q.Revision, false
	for probe := low; ; probe = low + (high-low)/2 {
		holds, err := s.heldAt(ctx, q.Name, holder, probe)
		switch {
		case errors.Is(err, mvcc.ErrCompacted):
			low, compacted = probe, true
		case err != nil:
			return 0, err
		case holds:
			high = probe
		default:
			low, compacted = probe, false
		}
		if !distinct(low, high) {
			break
		}
	}
	if compacted {
		return 0, mvcc.ErrCompacted
	}
	return high, nil
}

func (s *Service) heldAt(ctx context.Context, name string, ref EntryRef, rev int64) (bool, error) {
	q, err := s.QueueAt(ctx, name, rev)
	if err != nil {
		return false, err
	}
	e := q.Entry(ref)
	return e != nil && e.Holds, nil
}

// QueueAt returns a lock's queue at a revision.
func (s *Service) QueueAt(ctx context.Context, name string, rev int64) (*Queue, error) {
	prefix := prefixOf([]byte(name))
	r := under(prefix)
	r.Revision = rev
	resp, err := s.readPast(ctx, router.Query{Range: r, Filter: router.Queue})
	if err != nil {
		return nil, err
	}
	q := standings(entries(prefix, resp.Kvs))
	q.Name, q.Revision = name, rev
	return q, nil
}

// EntryAt returns the queue entry that a key was at a revision, and its lock's name. The name is empty if it was none.
func (s *Service) EntryAt(ctx context.Context, key string, rev int64) (name string, _ EntryRef, _ error) {
	kv, err := s.keyAt(ctx, key, rev)
	prefix := string(keys.Directory([]byte(key)))
	if kv == nil || !queue.IsEntry(prefix, kv) {
		return "", EntryRef{}, err
	}
	return strings.TrimSuffix(prefix, "/"), entryRefOf(kv), nil
}

// keyAt returns a key at a revision, or nil.
func (s *Service) keyAt(ctx context.Context, key string, rev int64) (*mvccpb.KeyValue, error) {
	resp, err := s.readPast(ctx, router.Query{Range: &pb.RangeRequest{Key: []byte(key), Revision: rev}})
	return firstKey(resp), err
}

// readPast reads at the query's revision. It passes a read barrier only if the nearest replica lacks that revision.
func (s *Service) readPast(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	nearest := q
	nearest.Consistency, nearest.MinRevision = router.Peek, q.Range.Revision
	resp, err := s.store.Read(ctx, nearest)
	if err == nil || errors.Is(err, mvcc.ErrCompacted) {
		return resp, err
	}
	return s.store.ReadAsServer(ctx, q)
}
