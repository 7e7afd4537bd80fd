package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/client/callstream"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// acquisition is an acquire through the lock service. Its first attempt goes on a lock stream, and usually is the only
// one. Hedges are unary calls, which reach other nodes. A waiter that has no attempt on a working stream polls
// until it gets one.
type acquisition struct {
	line
	request

	message *latchkeyv1.AcquireRequest
	// unary is nil until the first attempt has turned out to be slow.
	unary *waiter
	// checked is the newest attempt on a stream that has had its time to respond. Only run and overdue use it.
	checked *streamed
	// polls counts the calls of poll since an attempt last waited on a stream. Only overdue uses it.
	polls int
	// unaries counts the unary attempts in flight.
	unaries atomic.Int64
	// returned is set when run has returned.
	returned atomic.Bool

	// mu protects the remaining fields.
	mu sync.Mutex
	// latest is the newest attempt on a stream, or nil. older are those before it that may be unfinished.
	latest *streamed
	older  []*streamed
	// unclaimed is an attempt that has begun outside send, which its next call takes over.
	unclaimed *streamed
	// rejoin lets the next attempt use the stream on which the latest has failed.
	rejoin bool
}

// run returns the first definite result.
func (a *acquisition) run(sc *scope) (*latchkeyv1.AcquireResponse, error) {
	first := a.startStreamed(sc.caller, false)
	if first == nil {
		first = a.startStreamed(sc.context(), true)
	}
	// The slot has an owner meanwhile, so this attempt needs no tracking unless it outlasts the call.
	slow := first != nil && !sc.await(first.Call)
	if slow {
		if err := sc.cause(); err != nil && first.Withdraw() {
			return nil, err
		}
	} else if first != nil {
		if result, err := first.result(); !outcomeUnknown(err) && !callstream.NeedsLogin(err) {
			return result.GetAcquire(), err
		}
	}
	var patience time.Duration
	if !slow {
		patience = hedge.Jitter(a.c.conns.latency.Patience())
	}
	a.unary, a.unclaimed, a.checked = newWaiter(a.line), first, first
	defer a.returned.Store(true)
	resp, err := enqueue(sc.context(), a.slot, patience, a.send, a.overdue)
	if err == nil {
		first.overtaken()
	}
	return resp, err
}

// startStreamed starts an attempt on a stream, unless that stream has been tried. It blocks only if patient is set.
func (a *acquisition) startStreamed(ctx context.Context, patient bool) *streamed {
	use := streamUse{key: a.key[:len(a.name)+1], patient: patient}
	a.mu.Lock()
	if a.latest != nil && !a.rejoin {
		use.not = a.latest.Stream()
	}
	a.rejoin = false
	a.mu.Unlock()
	started := a.stream(ctx, &latchkeyv1.Call{Request: &latchkeyv1.Call_Acquire{Acquire: a.message}}, use)
	if started != nil {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.latest != nil && !a.latest.Finished() {
			a.older = append(a.older, a.latest)
		}
		a.latest = started
	}
	return started
}

func (a *acquisition) latestAttempt() *streamed {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.latest
}

func (a *acquisition) allowRejoin() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.rejoin = true
}

// nextStreamed returns the next attempt on a stream, or nil once a unary attempt is allowed instead.
func (a *acquisition) nextStreamed(ctx context.Context) (*streamed, error) {
	a.mu.Lock()
	attempt := a.unclaimed
	a.unclaimed = nil
	a.mu.Unlock()
	for attempt == nil {
		if attempt = a.startStreamed(ctx, true); attempt != nil || a.c.mayFallBack(ctx) {
			break
		}
		if latest := a.latestAttempt(); latest != nil && !latest.Finished() || a.unaries.Load() > 0 {
			return nil, errReplaced // overdue will ask again
		}
		if sleep(ctx, hedge.Delay) != nil || a.returned.Load() {
			return nil, context.Canceled
		}
		a.allowRejoin()
	}
	return attempt, nil
}

// send makes one attempt.
func (a *acquisition) send(ctx context.Context) (resp *latchkeyv1.AcquireResponse, err error) {
	attempt, err := a.nextStreamed(ctx)
	if err != nil {
		return nil, err
	}
	if attempt != nil {
		if resp, err = a.finish(ctx, attempt); !callstream.NeedsLogin(err) {
			return resp, err
		}
		a.c.transport.Await(ctx) // the next stream's login also serves unary calls
	}
	a.unaries.Add(1)
	err = a.unary.attempt(ctx, func(ctx context.Context) error {
		resp, err = latchkeyv1.NewLocksClient(&a.request).Acquire(ctx, a.message)
		return err
	})
	a.unaries.Add(-1)
	if latest := a.latestAttempt(); hedge.Transient(err) && latest != nil && latest.Waiting() {
		return nil, errReplaced
	}
	return resp, err
}

// finish waits for an attempt on a stream.
func (a *acquisition) finish(ctx context.Context, attempt *streamed) (*latchkeyv1.AcquireResponse, error) {
	select {
	case <-attempt.Done():
	case <-ctx.Done():
		attempt.Cancel()
		return nil, ctx.Err()
	}
	result, err := attempt.result()
	switch replaced := attempt != a.latestAttempt(); {
	case replaced && outcomeUnknown(err), hedge.Overloaded(err) && a.unaries.Load() > 0:
		return nil, errReplaced
	case status.Code(err) == codes.Canceled:
		return nil, hedge.ErrRetry // not by this client
	}
	return result.GetAcquire(), err
}

// overdue blocks while the attempts in flight suffice, and reports whether to start another. Calls must not overlap.
func (a *acquisition) overdue(ctx context.Context) bool {
	latest := a.latestAttempt()
	if latest != nil && latest != a.checked {
		// If it has failed, enqueue retries by itself.
		if a.checked = latest; latest.Await(ctx) {
			return false
		}
	}
	switch {
	case (latest == nil || latest.Finished()) && a.unaries.Load() == 0:
		return false // an attempt is about to start
	case latest != nil && latest.Waiting():
		a.cancelAllBut(latest)
		a.polls = 0
		latest.AwaitEnd(ctx)
		return !latest.Finished()
	case latest != nil && !latest.Finished() && !latest.Live() && a.c.transport.Await(ctx) != nil:
		return true // the new stream paces the move
	case !a.c.mayFallBack(ctx):
		_ = sleep(ctx, pollInterval) // the caller checks the context
		return false
	case a.message.GetBlockTimeMs() == 0:
		return a.awaitQuorum(ctx)
	}
	return a.poll(ctx) && a.admitHedge(ctx)
}

// cancelAllBut ends the attempts that a waiting one has made redundant.
func (a *acquisition) cancelAllBut(waiting *streamed) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.latest != waiting {
		return
	}
	for _, attempt := range a.older {
		attempt.Cancel()
	}
	// A cancelled unary call never reports its outcome, so it stays unless a proxy would time it out.
	if a.older = nil; a.c.conns.proxied.Load() {
		a.unary.cancelAll()
	}
}

// poll is overdue for a waiter that no stream has confirmed.
func (a *acquisition) poll(ctx context.Context) bool {
	polling, stop := a.c.untilRejoin(ctx, a.polls, func() bool {
		if latest := a.latestAttempt(); latest != nil && latest.Live() {
			return latest.Waiting()
		}
		ready := a.c.transport.Ready() != nil
		if ready {
			a.allowRejoin()
		}
		return ready
	})
	defer stop()
	a.polls++
	a.unary.await(polling)
	latest := a.latestAttempt()
	return latest == nil || !latest.Waiting()
}
