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

// maxDated is how many of a lock's holders get the time of their grant. Each costs several reads of the entries ahead of it.
const maxDated = 8

// Timeline estimates when revisions happened.
type Timeline interface {
	// Age returns the time from a revision until now, and whether that is known. If it is not, age is a lower bound.
	// Revisions that it cannot tell apart get the same age.
	Age(rev int64, now time.Time) (age time.Duration, known bool)
}

// Details are the facts about a queue entry that its stored description lacks.
type Details struct {
	Times

	// Value is the start of a value that etcd's API wrote, such as an election candidate's.
	Value string
}

// Times date a queue entry.
type Times struct {
	// Requested is when the entry was created, and Granted when it became a holder. Each is zero if it is unknown.
	Requested, Granted time.Time
	// RequestedBy and GrantedBy are the latest possible times. Each is set only instead of an unknown time.
	RequestedBy, GrantedBy time.Time
}

// Details returns the details of one of a queue's entries. It omits whatever it cannot read.
func (s *Service) Details(ctx context.Context, q *Queue, e *Standing, timeline Timeline) Details {
	return Details{Value: s.Value(ctx, e, q.Revision, MaxMetadata), Times: s.Times(ctx, q.Name, q.Revision, e, timeline)}
}

// Times dates an entry of a lock's queue at revision rev. It reads the store only for a holder, and only until ctx ends.
func (s *Service) Times(ctx context.Context, name string, rev int64, e *Standing, timeline Timeline) (t Times) {
	t.Requested, t.RequestedBy = s.timeOf(e, e.Token, timeline)
	if !e.Holds {
		return t
	}
	found := false
	if e.Position < maxDated {
		rev, found = s.grantRevision(ctx, name, rev, e.EntryRef, timeline)
	}
	t.Granted, t.GrantedBy = s.timeOf(e, rev, timeline)
	if !found && !t.Granted.IsZero() {
		t.Granted, t.GrantedBy = time.Time{}, t.Granted
	}
	return t
}

// timeOf returns either the time of a revision in an entry's life, or the latest possible time.
func (s *Service) timeOf(e *Standing, rev int64, timeline Timeline) (exact, latest time.Time) {
	now := time.Now()
	if rev == e.Token && e.Asked != 0 {
		return now.Add(-s.Age(e.Asked)), time.Time{}
	}
	age, known := timeline.Age(rev, now)
	if known {
		return now.Add(-age), time.Time{}
	}
	return time.Time{}, now.Add(-age)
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

// grantRevision finds the revision at which an entry that holds a lock at rev got it, as precisely as the timeline can date
// it. A holder stays one (Q2), so a binary search works. If the grant has been compacted or a read fails, found is false,
// and the result is the oldest revision at which the entry was seen to hold the lock.
func (s *Service) grantRevision(ctx context.Context, name string, rev int64, holder EntryRef, timeline Timeline) (_ int64, found bool) {
	now := time.Now()
	sameAge := func(a, b int64) bool {
		ageA, _ := timeline.Age(a, now)
		ageB, _ := timeline.Age(b, now)
		return ageA == ageB
	}
	if _, known := timeline.Age(holder.Token, now); known && sameAge(holder.Token, rev) {
		return holder.Token, true // most holders of busy locks are this young, and need no read
	}
	// The entry held the lock at high. At low it waited, or else the history is gone.
	low, high, compacted := holder.Token, rev, false
	for probe := low; ctx.Err() == nil; probe = low + (high-low)/2 {
		holds, err := s.heldAt(ctx, name, holder, probe)
		switch {
		case errors.Is(err, mvcc.ErrCompacted):
			low, compacted = probe, true
		case err != nil:
			return high, false
		case holds:
			high = probe
		default:
			low, compacted = probe, false
		}
		if high-low <= 1 || sameAge(low, high) {
			return high, !compacted || sameAge(holder.Token, high)
		}
	}
	return high, false
}

// heldAt reports whether an entry held its lock at a revision. The entries behind it do not matter.
func (s *Service) heldAt(ctx context.Context, name string, ref EntryRef, rev int64) (bool, error) {
	q, err := s.queueAt(ctx, name, rev, ref.Token)
	if err != nil {
		return false, err
	}
	e := q.Entry(ref)
	return e != nil && e.Holds, nil
}

// QueueAt returns a lock's queue at a revision.
func (s *Service) QueueAt(ctx context.Context, name string, rev int64) (*Queue, error) {
	return s.queueAt(ctx, name, rev, 0)
}

// queueAt is QueueAt without the entries whose tokens exceed upTo, unless that is 0.
func (s *Service) queueAt(ctx context.Context, name string, rev, upTo int64) (*Queue, error) {
	prefix := prefixOf([]byte(name))
	r := under(prefix)
	r.Revision, r.MaxCreateRevision = rev, upTo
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
