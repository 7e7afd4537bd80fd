package client

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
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
	// maxQueuedPause bounds the time from a failure to the retry of a request that may have a queue position, which a server
	// keeps for five seconds. It covers both the backoff and the wait for a stream.
	maxQueuedPause = 3 * time.Second
)

// enqueue sends an idempotent write that may create the slot's queue entry, and returns the first
// definite result. It retries after a transient error. If there is no response within patience, it calls overdue
// repeatedly, and starts another attempt if that returns true. After an error, it starts no attempt until
// its backoff has passed. send may wait for a stream until sendBy.
//
// Unlike package hedge, enqueue does not cancel the remaining attempts. A frozen node may execute one
// much later, and only its response tells the sweeper when to look for the orphan.
func enqueue[T any](
	ctx context.Context, sl *slot, patience time.Duration, send func(ctx context.Context, sendBy time.Time) (T, error),
	overdue func(ctx context.Context, repeated bool) bool,
) (zero T, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		value T
		err   error
		began time.Time
	}
	var (
		inFlight []time.Time
		repeated atomic.Bool
		retry    retryTimer
	)
	results, due, pacer := make(chan result), make(chan struct{}, 1), &sl.s.c.conns.pacer
	attempt := func(sendBy time.Time) {
		done, began := sl.track(), time.Now()
		inFlight = append(inFlight, began)
		sl.s.start(func() {
			lingering, hangUp := sl.s.outliving(ctx)
			value, err := send(lingering, sendBy)
			hangUp()
			done(err)
			select {
			case results <- result{value, err, began}:
			case <-ctx.Done():
			}
		})
	}
	attempt(time.Now().Add(maxQueuedPause))
	check := time.AfterFunc(patience, func() {
		for ctx.Err() == nil && !overdue(ctx, repeated.Load()) {
			_ = sleep(ctx, hedge.Delay) // the loop checks the context
		}
		due <- struct{}{}
	})
	defer check.Stop()
	for {
		select {
		case r := <-results:
			if !hedge.Transient(r.err) {
				if time.Since(r.began) < pacer.Patience() { // a wait for the lock says nothing about a node
					pacer.Overtook(inFlight[0], r.began)
				}
				return r.value, r.err
			}
			i := slices.IndexFunc(inFlight, r.began.Equal)
			inFlight = slices.Delete(inFlight, i, i+1)
			retry.schedule(r.err)
		case <-retry.due:
			retry.due = nil
			attempt(retry.sendBy)
		case <-due:
			if retry.due == nil && len(inFlight) < maxAttempts && ctx.Err() == nil {
				repeated.Store(true)
				attempt(time.Now().Add(maxQueuedPause))
			}
			check.Reset(hedge.Jitter(pacer.Patience()))
		case <-ctx.Done():
			return zero, context.Cause(ctx)
		}
	}
}

// retryTimer schedules the retries of enqueue.
type retryTimer struct {
	backoff timing.Backoff
	// mayBeQueued is set after any error other than a refusal.
	mayBeQueued bool
	// due is nil unless the request is backing off. It fires at dueAt, and the retry may wait for a stream until sendBy.
	due           <-chan time.Time
	dueAt, sendBy time.Time
}

// schedule starts the backoff after a transient error. If the request is backing off already, it can only shorten that.
func (r *retryTimer) schedule(err error) {
	r.mayBeQueued = r.mayBeQueued || !hedge.Overloaded(err)
	if errors.Is(err, errReplaced) {
		return
	}
	now := time.Now()
	if r.due == nil {
		r.dueAt = now.Add(hedge.RetryPause(&r.backoff, err))
		r.sendBy = r.dueAt.Add(maxQueuedPause)
	}
	limit := now.Add(maxQueuedPause)
	if r.mayBeQueued && r.dueAt.After(limit) {
		r.dueAt = limit
	}
	// A server can also refuse a waiter that is queued, so the limit applies whenever the backoff fits into it.
	if !r.dueAt.After(limit) && r.sendBy.After(limit) {
		r.sendBy = limit
	}
	r.due = time.After(r.dueAt.Sub(now))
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
