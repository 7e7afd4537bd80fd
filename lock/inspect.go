package lock

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Queue is who has a lock and who waits for it, at one revision.
type Queue struct {
	Name     string
	Revision int64
	// Places are in order: the holders, then the others.
	Places []Standing
	// Delayed is the guard of a holder that was lost, while it keeps the others waiting; nil
	// else. Its lease tells for how long.
	Delayed *Place

	// guarded is set if the queue contains a lock-delay key.
	guarded bool
}

// Standing is a place and how it stands.
type Standing struct {
	Place
	Entry

	// Holds says that the place has the lock, and Position how many are before it in the
	// queue.
	Holds    bool
	Position int

	// mod is the mod revision of the key, or 0 if it is still to be created.
	mod int64
}

// Holders returns those who have the lock.
func (q *Queue) Holders() []Standing {
	n := 0
	for n < len(q.Places) && q.Places[n].Holds {
		n++
	}
	return q.Places[:n]
}

// Waiters returns those who wait, in order.
func (q *Queue) Waiters() []Standing { return q.Places[len(q.Holders()):] }

// byToken returns the entry with a token, or nil.
func (q *Queue) byToken(token int64) *Standing {
	for i := range q.Places {
		if q.Places[i].Token == token {
			return &q.Places[i]
		}
	}
	return nil
}

// admits reports whether a new entry would hold the lock at once, and if so how many permits are taken.
func (q *Queue) admits(e *Entry) (taken int, ok bool) {
	for i := range q.Places {
		other := &q.Places[i]
		if !e.Sharable() || other.Mode != e.Mode || other.Of != e.Of {
			return 0, false
		}
		taken += other.Permits
	}
	return taken, !q.guarded && taken+e.Permits <= e.Of
}

// Get returns who has a lock and who waits for it.
func (s *Service) Get(ctx context.Context, name string) (*Queue, error) {
	if err := checkNames(name, ""); err != nil {
		return nil, err
	}
	return s.read(ctx, name, 0)
}

// Validate reports whether a token is that of a holder, and who the holders are.
func (s *Service) Validate(ctx context.Context, name string, token int64) (valid bool, holders []Standing, err error) {
	if err := checkToken(name, "", token); err != nil {
		return false, nil, err
	}
	q, err := s.read(ctx, name, 0)
	if err != nil {
		return false, nil, err
	}
	holders = q.Holders()
	for i := range holders {
		valid = valid || holders[i].Token == token
	}
	return valid, holders, nil
}

// Remaining returns what the lease of a place has left, 0 if it is over.
func (s *Service) Remaining(ctx context.Context, p Place) (time.Duration, error) {
	left, _, err := s.remaining(ctx, p)
	return left, err
}

// remaining is Remaining that tells whether the lease is there, be it in its last second.
func (s *Service) remaining(ctx context.Context, p Place) (left time.Duration, there bool, err error) {
	resp, err := s.store.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: p.Lease})
	if err != nil {
		return 0, false, err
	}
	return time.Duration(max(resp.TTL, 0)) * time.Second, resp.TTL >= 0, nil
}
