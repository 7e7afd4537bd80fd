package callstream

import (
	"context"
	"sync/atomic"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// Call is a call on a stream. It is safe for concurrent use.
type Call struct {
	s       *Stream
	request *latchkeyv1.Call
	size    int
	began   time.Time
	waiting atomic.Bool
	// window is nil unless the call has or awaits a place in one. The stream's mu protects it and cancelled.
	window    *window
	cancelled bool
	// limit is the argument of AwaitAbout, or 0.
	limit atomic.Int64
	// wake is closed when Await is to return. The stream's mu protects woken, which says so.
	wake  chan struct{}
	woken bool
	// finished is set after result and err.
	finished atomic.Bool
	// done is nil until Done is called, which most calls finish without. The stream's mu protects it.
	done   chan struct{}
	result *latchkeyv1.CallResult
	err    error
}

// Stream returns the call's stream.
func (c *Call) Stream() *Stream { return c.s }

// Done is closed when the call has its result, or its stream has ended.
func (c *Call) Done() <-chan struct{} {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	if c.done == nil {
		c.done = make(chan struct{})
		if c.Finished() {
			close(c.done)
		}
	}
	return c.done
}

// Finished reports whether Done is closed.
func (c *Call) Finished() bool { return c.finished.Load() }

// Result waits for the call. The end of its stream is a transient error.
func (c *Call) Result() (*latchkeyv1.CallResult, error) {
	if !c.Finished() {
		<-c.Done()
	}
	return c.result, c.err
}

// Live reports whether the call is unfinished on a stream that has not failed.
func (c *Call) Live() bool { return !c.Finished() && !isClosed(c.s.failed) }

// Waiting reports whether the call is Live, and the server has said that it waits.
func (c *Call) Waiting() bool { return c.waiting.Load() && c.Live() }

// Await waits until the call has finished, and then returns true. It returns false if ctx ends, the call is Waiting,
// its stream has failed, or the server's timeout has passed without a result.
func (c *Call) Await(ctx context.Context) bool { return c.AwaitUntil(ctx, nil) }

// AwaitUntil is like Await, but also returns when stop is closed.
func (c *Call) AwaitUntil(ctx context.Context, stop <-chan struct{}) bool {
	select {
	case <-stop:
	case <-c.wake:
	case <-ctx.Done():
	}
	return c.Finished()
}

// AwaitAbout is like Await, but also returns about d after the call was sent. Unless d is short, it needs no timer.
func (c *Call) AwaitAbout(ctx context.Context, d time.Duration) bool {
	c.limit.Store(int64(d))
	if d < 5*tick {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d)
		defer cancel()
	}
	return c.Await(ctx)
}

func (c *Call) wakeLocked() {
	if !c.woken {
		c.woken = true
		close(c.wake)
	}
}

// AwaitFor reports whether the call finishes within d and before ctx ends.
func (c *Call) AwaitFor(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-c.Done():
		return true
	case <-timer.C:
	case <-ctx.Done():
	}
	return c.Finished()
}

// AwaitEnd returns when the call is no longer Live or ctx has ended.
func (c *Call) AwaitEnd(ctx context.Context) {
	select {
	case <-c.Done():
	case <-c.s.failed:
	case <-ctx.Done():
	}
}

// Cancel asks the server to end the call. The call still gets a result.
func (c *Call) Cancel() {
	s := c.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if id := c.request.GetId(); s.calls[id] != nil && !c.cancelled {
		s.queue = append(s.queue, queued{cancel: id})
		s.signal()
	}
	c.cancelled = true
}

// Withdraw cancels the call and returns true if it has not been sent. It then never takes effect.
func (c *Call) Withdraw() bool {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	unsent := c.request.GetId() == 0
	c.cancelled = c.cancelled || unsent
	return unsent
}

// answered reports whether the node has responded, other than that the cluster is unavailable.
func (c *Call) answered() bool {
	if c.Finished() {
		return !hedge.Transient(c.err) || hedge.Overloaded(c.err)
	}
	return c.waiting.Load()
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
