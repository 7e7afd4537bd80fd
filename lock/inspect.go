package lock

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/router"
)

const (
	// maxListedHolders bounds the holders in a refusal, a validation or a list of locks. A shared lock can have thousands.
	maxListedHolders = 10
	// listAllToken makes Validate list all holders. No entry has it, because the first write has revision 2.
	listAllToken = 1
)

// Holders describes the holders of a lock.
type Holders struct {
	// Listed has some of the holders, in queue order.
	Listed []Standing
	// Count is the number of all holders.
	Count int
}

// Queue is a lock's holders and waiters at one revision.
type Queue struct {
	Name     string
	Revision int64
	// Entries are in order: the holders, then the others.
	Entries []Standing
	// Delayed is the lock-delay key of an expired holder while it blocks the waiters, and otherwise
	// nil. Its lease tells for how long.
	Delayed *EntryRef
	// Minimum is the oldest hold key that keeps the lock, or a share of it, after its holder has ended. It may be nil.
	Minimum *EntryRef
	// Former describes the holder that has left Delayed or Minimum behind. It has no lease, and may be nil.
	Former *Standing
}

// noteLeftover records a lock-delay key or hold key whose entry is gone. Callers pass them in queue order.
func (q *Queue) noteLeftover(e *Standing) {
	switch hold := isHoldKey(e.Key); {
	case q.Minimum != nil:
		return
	case hold && (e.Holds || q.Delayed != nil && q.Delayed.Token == e.Token):
		q.Minimum = new(e.EntryRef)
	case !hold && e.Holds && q.Delayed == nil:
		q.Delayed = new(e.EntryRef)
	default:
		return
	}
	q.Former = cmp.Or(e.formerHolder(), q.Former)
}

// formerHolder returns the entry that a lock-delay key or hold key describes, or nil.
func (e *Standing) formerHolder() *Standing {
	if e.Owner == nil {
		return nil
	}
	key, isHold := entryOfHoldKey(e.Key)
	if !isHold {
		key = e.Key[:max(0, strings.LastIndexByte(e.Key, '-'))]
	}
	return &Standing{
		Key: key, Token: e.Token, Mode: e.Mode, Permits: e.Permits, Of: e.Of,
		Client: e.Owner.Client, HolderName: e.Owner.HolderName, Asked: e.Owner.Asked, Metadata: e.Owner.Metadata,
	}
}

// Standing is a queue entry with its value and position.
type Standing struct {
	EntryRef
	Entry

	// Holds says that the entry has the lock. Position is the number of entries ahead of it.
	Holds    bool
	Position int

	// mod is the mod revision of the key, or 0 if it is still to be created.
	mod int64
}

// Holders returns the entries that have the lock.
func (q *Queue) Holders() []Standing {
	n := 0
	for n < len(q.Entries) && q.Entries[n].Holds {
		n++
	}
	return q.Entries[:n]
}

// Waiters returns the waiting entries, in order.
func (q *Queue) Waiters() []Standing { return q.Entries[len(q.Holders()):] }

// Entry returns one of the queue's entries, or nil.
func (q *Queue) Entry(ref EntryRef) *Standing {
	i, _ := slices.BinarySearchFunc(q.Entries, ref.Token, func(e Standing, token int64) int { return cmp.Compare(e.Token, token) })
	for ; i < len(q.Entries) && q.Entries[i].Token == ref.Token; i++ {
		if q.Entries[i].Key == ref.Key {
			return &q.Entries[i]
		}
	}
	return nil
}

// Get returns a lock's holders and waiters.
func (s *Service) Get(ctx context.Context, name string) (*Queue, error) {
	if err := checkNames(name, ""); err != nil {
		return nil, err
	}
	prefix := prefixOf([]byte(name))
	resp, err := s.store.Read(ctx, router.Query{Range: under(prefix), Filter: router.Queue})
	if err != nil {
		return nil, err
	}
	q := standings(entries(prefix, resp.Kvs))
	q.Name, q.Revision = name, resp.Header.Revision
	return q, nil
}

// Validate reports whether a token belongs to a holder. It lists that holder and the oldest others, or all holders if the token is 1.
func (s *Service) Validate(ctx context.Context, name string, token int64) (valid bool, holders Holders, err error) {
	if err := checkToken(name, "", token); err != nil {
		return false, Holders{}, err
	}
	limit := maxListedHolders
	if token == listAllToken {
		limit = math.MaxInt
	}
	err = s.query(ctx, query{name: name, visit: func(x *index) {
		e := firstWithToken(x.entries, token)
		valid, holders = e != nil && e.Holds, x.holders(limit)
		if last := len(holders.Listed) - 1; valid && last >= 0 && holders.Listed[last].Token < token {
			e.Position = x.ahead(e.EntryRef)
			holders.Listed[last] = *e
		}
	}})
	return valid, holders, err
}

// Remaining returns the remaining TTL of an entry's lease, or 0 if it has expired or was revoked.
func (s *Service) Remaining(ctx context.Context, p EntryRef) (time.Duration, error) {
	left, _, err := s.remaining(ctx, p)
	return left, err
}

// remaining is like Remaining, but also reports whether the lease exists, which it may with less than a second left.
func (s *Service) remaining(ctx context.Context, p EntryRef) (left time.Duration, there bool, err error) {
	resp, err := s.store.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: p.Lease})
	if err != nil {
		return 0, false, err
	}
	return time.Duration(max(resp.TTL, 0)) * time.Second, resp.TTL >= 0, nil
}
