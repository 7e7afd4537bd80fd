package lock

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/lockcmd"
)

// Held is a lock that its caller has, as a call of etcd's Lock service answers it.
type Held struct {
	Place
	Header *pb.ResponseHeader
}

// Lock returns when the caller's lease has the lock. A lease of 0 is for the service to
// grant.
func (s *Service) Lock(ctx context.Context, name []byte, lease int64) (Held, error) {
	prefix := prefixOf(name)
	return withLease(ctx, s, prefix, lease, func(lease int64) (Held, error) { return s.lockOnLease(ctx, prefix, lease) })
}

func (s *Service) lockOnLease(ctx context.Context, prefix string, lease int64) (Held, error) {
	e, err := s.enterExclusively(ctx, prefix, lease)
	if err != nil {
		return Held{}, err
	}
	header, err := s.stay(ctx, prefix, &e)
	if err == nil && e.found != nil && written(e.found) {
		err = s.adopt(ctx, e.Place)
	}
	if err != nil {
		return Held{}, err
	}
	return Held{e.Place, header}, nil
}

// adopt lists an attempt that nobody can cancel in a holder's entry that the lock API wrote. The entry's other attempts
// may have failed, and their cancellations would otherwise remove the caller's lock.
func (s *Service) adopt(ctx context.Context, p Place) error {
	load := func() (*Standing, error) {
		e, _, err := s.load(ctx, p.Key)
		return e, err
	}
	return s.update(ctx, nil, load, func(e *Standing) (*lockcmd.Command, error) {
		switch {
		case e == nil || e.Token != p.Token:
			return nil, ErrLost
		case len(e.Calls) == 0 || isNewest(e.Calls, e.Calls[0].ID, mergedAttempts):
			return nil, nil
		}
		e.Calls = withAttempt(e.Calls, e.Calls[0].ID, mergedAttempts)
		return e.putCommand(), nil
	})
}

// enterExclusively is enter for Lock, which may find an entry that the lock API wrote for the same lease.
func (s *Service) enterExclusively(ctx context.Context, prefix string, lease int64) (entered, error) {
	for {
		e, err := s.enter(ctx, prefix, lease, nil)
		if err != nil || e.found == nil {
			return e, err
		}
		found := standingOf(e.found)
		if found.Sharable() {
			return entered{}, ErrOtherMode
		}
		if !parked(found.Calls) {
			return e, nil
		}
		// An attempt that nobody can cancel keeps expireParked from removing the caller's lock.
		found.Calls = withAttempt(nil, found.Calls[0].ID, mergedAttempts)
		if _, err := s.execute(ctx, found.putCommand()); err != nil {
			return entered{}, err
		}
	}
}

// Unlock deletes a key: a lock is given up so, or a place in its queue.
func (s *Service) Unlock(ctx context.Context, key []byte) (*pb.ResponseHeader, error) {
	resp, err := s.store.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})
	if err != nil {
		return nil, err
	}
	return resp.Header, nil
}
