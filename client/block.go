package client

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"
)

// block is the program's work under a grant, if the client sees its end: the function of Do or Lead, or the callbacks of a
// candidate's term. The grant outlasts it, even if the client is closed. See docs/design/clients.md.
type block struct {
	// joinedContext tells the work to stop.
	joinedContext

	grant *Grant
	// stopped is the cause of the first call of stop, or nil.
	stopped atomic.Pointer[error]
	// exited is closed when the work has returned.
	exited chan struct{}
}

// run runs work under the grant of a single session, and releases the grant, even after a panic. It returns the error
// of work. interrupted is nil unless the grant has ended or the block was told to stop meanwhile.
func (g *Grant) run(ctx context.Context, work func(*block) error) (err, interrupted error) {
	b := &block{joinedContext: g.joined(ctx), grant: g, exited: make(chan struct{})}
	defer b.cancel(nil)
	if closed := g.s.enter(b); closed != nil {
		g.delivered.Store(0) // no work relies on the minimum
		_ = g.release(ctx, ErrReleased)
		return nil, closed
	}
	defer func() {
		close(b.exited)
		_ = g.Release(ctx) // after an error, the lease expires
		if interrupted == nil && g.wasTaken.Load() {
			interrupted = ErrTaken
		}
	}()
	err = resultOfWork(g.name, b.call(work))
	if cause := b.stopped.Load(); cause != nil {
		interrupted = *cause
	}
	return err, cmp.Or(g.ended(), interrupted)
}

// enter registers a block, unless the session is closing or has ended.
func (s *Session) enter(b *block) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing {
		return cmp.Or(s.life.cause(), ErrClosed)
	}
	s.block = b
	return nil
}

// stop tells the work to stop, but keeps the lock. It is idempotent.
func (b *block) stop(cause error) {
	if b.stopped.CompareAndSwap(nil, &cause) {
		go b.grant.s.warnUntil(b.grant.context(), b.exited, b.grant.name)
	}
	b.cancel(cause)
}

// warnUntil logs once per TTL that work has ignored its notice to stop, until done is closed or ctx ends.
func (s *Session) warnUntil(ctx context.Context, done <-chan struct{}, name string) {
	began, ticker := time.Now(), time.NewTicker(s.ttl)
	defer ticker.Stop()
	for {
		select {
		case <-done:
			return
		case <-ctx.Done():
			return
		case <-ticker.C:
			s.c.etcd.GetLogger().Sugar().Warnw("the work has not stopped, so the client keeps its lock or leadership",
				"name", name, "waited", time.Since(began).Round(time.Second))
		}
	}
}

// await waits for the work to return, until the deadline of ctx or else for one TTL. The work may be waiting for the
// caller, so the wait needs a limit.
func (b *block) await(ctx context.Context) error {
	if _, limited := ctx.Deadline(); !limited && ctx.Err() == nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, b.grant.s.ttl)
		defer cancel()
	}
	ctx, cancel := b.grant.s.withGrace(ctx)
	defer cancel()
	select {
	case <-b.exited:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("client: the work under %q has not stopped, and keeps the lock until it does: %w", b.grant.name, context.Cause(ctx))
	}
}

// call runs the work. Its frame shows the block in a stack trace.
//
//go:noinline
func (b *block) call(work func(*block) error) error {
	err := work(b)
	runtime.KeepAlive(b)
	return err
}

// runsIn reports whether a stack trace includes the work, whose goroutine then must not wait for it. Close has no argument that could
// identify its caller. The result affects only how long a close blocks, never when the lock ends.
func (b *block) runsIn(stack []byte) bool {
	return bytes.Contains(stack, fmt.Appendf(nil, ".(*block).call(%p,", b))
}

// joined returns a context that ends with the grant or with ctx, and has the values and deadline of ctx. The caller must cancel it.
func (g *Grant) joined(ctx context.Context) joinedContext {
	// It derives from the grant, so that Err reports an expiry immediately after a pause of the process.
	both, cancel := boundedWithCause(g.context().Context, ctx)
	return joinedContext{held{both, cancel, g.s.life}, ctx}
}

type joinedContext struct {
	held

	caller context.Context //nolint:containedctx // it is part of a context
}

// Deadline returns the caller's deadline.
func (j joinedContext) Deadline() (time.Time, bool) { return j.caller.Deadline() }

// Value returns the caller's values. The embedded context comes first, because context.Cause uses Value.
func (j joinedContext) Value(key any) any {
	if v := j.held.Value(key); v != nil {
		return v
	}
	return j.caller.Value(key)
}
