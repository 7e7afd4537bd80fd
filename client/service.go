package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/client/callstream"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// refusalsPerDetour refusals on a stream cause one unary attempt, in case only that node is overloaded.
const refusalsPerDetour = 3

// Callers see the cause of the acquire's end instead of these errors.
var (
	errUnsent   = errors.New("the acquire ended before it was sent")
	errUnwanted = errors.New("the acquire ended before its retry was sent")
)

// acquisition is an acquire through the lock service. Its first attempt goes on a lock stream, and usually is the only
// one. If the stream fails, it moves to the next. Most refusals are retried on the stream. Other retries are unary calls,
// which reach other nodes. A waiter that has no attempt on a working stream polls until it gets one.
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
	// refusals counts those on a stream.
	refusals atomic.Int64

	// mu protects the remaining fields.
	mu sync.Mutex
	// latest is the newest attempt on a stream, or nil. older are those before it that may be unfinished.
	latest *streamed
	older  []*streamed
	// unclaimed is an attempt that has begun outside send, which its next call takes over.
	unclaimed *streamed
	// rejoin lets the next attempt use the stream on which the latest has failed.
	rejoin bool
	// sent is when the latest unary attempt began.
	sent time.Time
}

// run returns the first definite result.
func (a *acquisition) run(sc *scope) (*latchkeyv1.AcquireResponse, error) {
	first := a.startStreamed(sc.caller, 0)
	if first == nil {
		first = a.startStreamed(sc.context(), maxBlock)
		if first == nil && sc.cause() != nil {
			return nil, errUnsent
		}
	}
	// The slot has an owner meanwhile, so this attempt needs no tracking unless it outlasts the call.
	slow := first != nil && !sc.await(first.Call)
	if slow {
		if sc.cause() != nil && first.Withdraw() {
			return nil, errUnsent
		}
	} else if first != nil {
		if result, err := first.result(); !outcomeUnknown(err) && !callstream.NeedsLogin(err) {
			return result.GetAcquire(), err
		}
	}
	var patience time.Duration
	if !slow {
		patience = hedge.Jitter(a.c.conns.pacer.Patience())
	}
	a.unary, a.unclaimed, a.checked = newWaiter(a.line), first, first
	wanted, returned := context.WithCancel(sc.context())
	defer returned()
	return enqueue(wanted, a.slot, patience, func(ctx context.Context, sendBy time.Time) (*latchkeyv1.AcquireResponse, error) {
		return a.send(ctx, wanted, sendBy)
	}, a.overdue)
}

// startStreamed starts an attempt on a stream, unless that stream has been tried. It waits for a stream at most for patience.
func (a *acquisition) startStreamed(ctx context.Context, patience time.Duration) *streamed {
	use := streamUse{key: a.key[:len(a.name)+1], patience: patience}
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

func (a *acquisition) sinceSent() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return time.Since(a.sent)
}

// send makes one attempt, unless wanted ends before there is a way to send it. It is unary if no stream opens until sendBy.
func (a *acquisition) send(ctx, wanted context.Context, sendBy time.Time) (resp *latchkeyv1.AcquireResponse, err error) {
	a.mu.Lock()
	attempt := a.unclaimed
	a.unclaimed = nil
	a.mu.Unlock()
	if attempt == nil {
		attempt = a.startStreamed(wanted, time.Until(sendBy))
	}
	if attempt != nil {
		if resp, err = a.finish(ctx, attempt); !callstream.NeedsLogin(err) {
			return resp, err
		}
		// The next stream's login also serves unary calls. sendBy does not apply, or each waiter would log in by itself.
		a.c.transport.Await(wanted)
	}
	if wanted.Err() != nil {
		return nil, errUnwanted
	}
	a.mu.Lock()
	a.sent = time.Now()
	a.mu.Unlock()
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
	case hedge.Overloaded(err) && a.refusals.Add(1)%refusalsPerDetour != 0:
		a.allowRejoin()
	}
	return result.GetAcquire(), err
}

// overdue blocks while the attempts in flight suffice, and reports whether to start another. Calls must not overlap.
func (a *acquisition) overdue(ctx context.Context, repeated bool) bool {
	latest := a.latestAttempt()
	if latest != nil && latest != a.checked {
		// If it has failed, enqueue retries by itself.
		a.checked = latest
		if latest.Await(ctx) {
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
	case a.sinceSent() < a.c.conns.pacer.Patience():
		return false
	case a.message.GetBlockTimeMs() == 0:
		return a.c.conns.pacer.Turn(ctx, repeated)
	}
	return a.poll(ctx, repeated)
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
	a.older = nil
	if a.c.conns.proxied.Load() {
		a.unary.cancelAll()
	}
}

// poll is overdue for a waiter that no stream has confirmed.
func (a *acquisition) poll(ctx context.Context, repeated bool) bool {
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
	a.unary.await(polling, repeated)
	latest := a.latestAttempt()
	return latest == nil || !latest.Waiting()
}
