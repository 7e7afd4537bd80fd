package lock

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/keyspace"
)

const (
	// parkTime is how long a request with KeepPosition stays queued without an attempt. Its client may have
	// died, so this is also how long it can delay the waiters behind it.
	parkTime = 5 * time.Second
	// maxParked bounds the entries whose parkTime runs at one node. A further waiter leaves at once.
	maxParked = MaxWaiters
)

// parksForStop reports whether a waiter has failed because its node stops, and stays queued until a retry or
// the end of its lease.
func (a *attempt) parksForStop(ctx context.Context, cause error) bool {
	// Only a request that a retry can find again is parked. On a session it also needs an ID as a sign
	// that the client retries, since the entry would not expire.
	retried := a.r.Session == 0 && a.r.Client != "" || a.r.Session != 0 && a.r.ID != ""
	return retried && !a.try && (errors.Is(cause, ErrClosed) || errors.Is(context.Cause(ctx), keyspace.ErrStopping))
}

// expectsRetry reports whether KeepPosition applies to a failed attempt.
func (a *attempt) expectsRetry(ctx context.Context, cause error) bool {
	switch {
	case !a.r.KeepPosition || a.r.Wait == 0:
		return false
	case a.try: // the node has too many waiters
		return isRefusal(cause) || ctx.Err() != nil
	default:
		return !isRefusal(cause) && (ctx.Err() != nil || keyspace.Transient(cause))
	}
}

// park is withdraw, but keeps the position for parkTime. It takes over the caller's unit of limit.
func (t *ticket) park(ctx context.Context, limit *budget.Grant) error {
	s, key := t.s, t.key
	t.leaving = parking
	var again func(context.Context) error
	err := s.depart(ctx, key, t.withdraw)
	if err != nil {
		again = t.withdraw
	}
	s.background(limit, func() {
		if again == nil || s.persist(cancelPause, key, again) {
			s.expireParked(key)
		}
	})
	return err
}

// expireParked removes an entry's parked holds after parkTime, unless the entry changes meanwhile. A retry that
// parks again has its own timer, possibly at another node.
func (s *Service) expireParked(key string) {
	var mod int64
	wait := parkTime
	s.persist(0, key, func(ctx context.Context) error {
		e, _, err := s.load(ctx, key)
		if e == nil || len(active(e.Calls)) == len(e.Calls) {
			return err
		}
		mod = e.mod
		if e.Delay > 0 {
			// The end of the lease would leave the lock delay behind. A waiter's lease has two thirds left.
			wait = min(wait, time.Duration(e.TTL)*time.Second/2)
		}
		return nil
	})
	if mod == 0 {
		return
	}
	s.persist(wait, key, func(ctx context.Context) error {
		return s.update(ctx, nil, s.loader(ctx, key), func(e *Standing) (*lockcmd.Command, error) {
			if e == nil || e.mod != mod {
				return nil, nil
			}
			e.Calls = active(e.Calls)
			return e.holdsCommand(), nil
		})
	})
}
