package client

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

const (
	// maxAttempts bounds the attempts that one acquire has in flight.
	maxAttempts = 16
	// linger is how long an attempt stays open after its acquire has returned.
	linger = 10 * time.Minute
	// maxRetryPause bounds the growing pause after an attempt has failed.
	maxRetryPause = 500 * time.Millisecond
)

// enqueue sends an idempotent write that may create the slot's queue entry, and returns the first
// definite result. It retries after a transient error. If there is no response within patience, it calls overdue
// repeatedly, and starts another attempt if that returns true. After an overloaded server's refusal, it starts no attempt until
// its backoff has passed.
//
// Unlike package hedge, enqueue does not cancel the remaining attempts. A frozen node may execute one
// much later, and only its response tells the sweeper when to look for the orphan.
func enqueue[T any](
	ctx context.Context, sl *slot, patience time.Duration, send func(context.Context) (T, error), overdue func(context.Context) bool,
) (zero T, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		value T
		err   error
	}
	results, inFlight := make(chan result), 0
	attempt := func() {
		inFlight++
		done := sl.track()
		sl.s.start(func() {
			lingering, hangUp := sl.s.outliving(ctx)
			value, err := send(lingering)
			hangUp()
			done(err)
			select {
			case results <- result{value, err}:
			case <-ctx.Done():
			}
		})
	}
	attempt()
	due := make(chan struct{}, 1)
	check := time.AfterFunc(patience, func() {
		for ctx.Err() == nil && !overdue(ctx) {
			_ = sleep(ctx, hedge.Delay) // the loop checks the context
		}
		due <- struct{}{}
	})
	defer check.Stop()
	var backoff hedge.Backoff
	var retryAt time.Time
	var retry <-chan time.Time // nil unless the request is backing off until retryAt
	for pause := retryPause; ; {
		select {
		case r := <-results:
			if inFlight--; !hedge.Transient(r.err) {
				return r.value, r.err
			}
			if errors.Is(r.err, errReplaced) || retry != nil {
				continue
			}
			if hedge.Overloaded(r.err) {
				retryAt = time.Now().Add(backoff.After(r.err))
				retry = time.After(time.Until(retryAt))
				continue
			}
			if sleep(ctx, pause) == nil {
				attempt()
			}
			pause = min(pause+pause/2, maxRetryPause)
		case <-retry:
			retry = nil
			attempt()
		case <-due:
			if early := time.Until(retryAt.Add(hedge.Delay)); early > 0 {
				check.Reset(early)
				continue
			}
			if inFlight < maxAttempts && ctx.Err() == nil {
				attempt()
			}
			check.Reset(hedge.Jitter(time.Duration(inFlight)*hedge.Delay/2 + sl.s.c.conns.latency.Patience() - hedge.Delay))
		case <-ctx.Done():
			return zero, context.Cause(ctx)
		}
	}
}

// outliving returns a context with the values of ctx that ends linger after ctx, or with the session.
func (s *Session) outliving(ctx context.Context) (context.Context, context.CancelFunc) {
	longer, cancel := s.within(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		_ = sleep(longer, linger) // returns early if the attempt has ended
		cancel()
	})
	return longer, func() { stop(); cancel() }
}

// outcomeUnknown reports whether a write that returned err may still be applied.
func outcomeUnknown(err error) bool {
	return hedge.Transient(err) || errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled
}

// sleep waits for about d. If ctx ends first, it returns the cause.
func sleep(ctx context.Context, d time.Duration) error {
	if !timing.Sleep(ctx, hedge.Jitter(d)) {
		return context.Cause(ctx)
	}
	return nil
}
