package lock

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

// A cancellation that fails is retried in the background so often, with this pause. Otherwise an entry
// on a live session would become a holder that nobody knows about.
const (
	cancelRetries = 60
	cancelPause   = time.Second
)

// maxRetrying bounds those retries at one node.
const maxRetrying = MaxWaiters

// cancel removes a failed attempt from all queues. It returns an error if it may still be listed.
func (a *attempt) cancel(ctx context.Context, cause error) error {
	stopping, retries := a.parksForStop(ctx, cause), a.expectsRetry(ctx, cause)
	var g errgroup.Group
	for _, t := range a.tickets {
		if !t.wrote {
			continue
		}
		if !stopping && retries {
			if limit := a.s.admit(ctx, a.s.parked, t.name); limit != nil {
				g.Go(func() error { return t.park(ctx, limit) })
				continue
			}
		}
		if stopping {
			t.leaving = parking
		}
		g.Go(func() error { return a.s.leave(ctx, t.name, t.key, t.withdraw) })
	}
	return g.Wait()
}

// leave runs the withdrawal of a failed call from the queue of a lock. If that fails, it is retried in the background.
func (s *Service) leave(ctx context.Context, name, key string, withdraw func(context.Context) error) error {
	err := s.withdrawInTurn(ctx, key, withdraw)
	if err == nil {
		return nil
	}
	if limit := s.admit(ctx, s.retrying, name); limit != nil {
		s.background(limit, func() { s.persist(cancelPause, key, withdraw) })
	}
	return err
}

// withdrawInTurn runs a withdrawal. In a large burst its turn can take longer than MaxDeparture, so it retries
// while the caller waits and the shard completes many other cancellations.
func (s *Service) withdrawInTurn(ctx context.Context, key string, withdraw func(context.Context) error) error {
	left := &s.limitsOf(key).left
	for {
		began, before := time.Now(), left.Load()
		err := s.depart(ctx, key, withdraw)
		if err == nil || ctx.Err() != nil || time.Since(began) < MaxDeparture || left.Load()-before < maxLeaving {
			return err
		}
	}
}

// isRefusal reports whether an error means that the request has given up waiting.
func isRefusal(err error) bool {
	return errors.As(err, new(*NotGrantedError)) || errors.As(err, new(*DeadlockError))
}

// withdraw removes the attempt from its entry. It is idempotent.
func (t *ticket) withdraw(ctx context.Context) error {
	err := t.s.update(ctx, t.entry, t.s.loader(ctx, t.key), func(found *Standing) (*lockcmd.Command, error) {
		if found == nil {
			if t.entry == nil || !t.entry.Own {
				return nil, nil
			}
			// The key may have been deleted through etcd's API, which leaves the lease.
			return &lockcmd.Command{Key: []byte(t.key), Revokes: []int64{t.entry.Lease}}, nil
		}
		return found.without(t.request, t.id, t.leaving), nil
	})
	if err != nil || t.holdKey == "" {
		return err
	}
	return t.s.dropOrphan(ctx, t.holdKey)
}

// without returns the command that removes an attempt from the entry, or nil if e is nil or does not list it.
func (e *Standing) without(request, attempt string, how departure) *lockcmd.Command {
	if e == nil {
		return nil
	}
	calls, listed := withoutAttempt(e.Calls, request, attempt, how)
	if !listed {
		return nil
	}
	rest := *e
	rest.Calls = calls
	return rest.holdsCommand()
}

// depart runs the cleanup of a failed call within MaxDeparture. It runs with the server's permissions,
// because the caller may have hung up or its token may have expired.
func (s *Service) depart(ctx context.Context, key string, cleanup func(context.Context) error) error {
	return s.cleanUp(context.WithoutCancel(ctx), key, cleanup)
}

func (s *Service) cleanUp(ctx context.Context, key string, cleanup func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(auth.With(ctx, auth.Server), MaxDeparture)
	defer cancel()
	limits := s.limitsOf(key)
	leaveClient, err := limits.leavingClients.enter(ctx, budget.ClientOf(ctx).Account(), maxLeaving)
	if err != nil {
		return err
	}
	defer leaveClient()
	leaveLock, err := limits.leavingLocks.enter(ctx, string(keys.Directory([]byte(key))), maxLeavingLock)
	if err != nil {
		return err
	}
	defer leaveLock()
	select {
	case limits.leaving <- struct{}{}:
		defer func() { <-limits.leaving }()
		if err = cleanup(budget.WithUrgent(ctx)); err == nil {
			limits.left.Add(1)
		}
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// background runs work unless the service is closed, and then releases the caller's unit of limit.
func (s *Service) background(limit *budget.Grant, work func()) {
	started := s.life.Go(func(context.Context) {
		defer limit.Release()
		work()
	})
	if !started {
		limit.Release()
	}
}

// persist runs a cleanup after a delay and retries it. It reports whether the cleanup has succeeded.
func (s *Service) persist(delay time.Duration, key string, cleanup func(context.Context) error) bool {
	for range cancelRetries {
		if !timing.Sleep(s.life.Context(), delay) {
			return false
		}
		if s.cleanUp(s.life.Context(), key, cleanup) == nil {
			return true
		}
		delay = cancelPause
	}
	return false
}
