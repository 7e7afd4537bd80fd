// Package lifetime lets a component start background goroutines, cancel them and wait for them.
package lifetime

import (
	"context"
	"sync"
)

// Lifetime owns a context and the goroutines that run in it. It is safe for concurrent use.
type Lifetime struct {
	ctx    context.Context //nolint:containedctx // cancels the background goroutines
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup

	mu sync.Mutex
	// canceled is protected by mu. Invariant: wg does not grow after canceled is set.
	canceled bool
}

// New returns a lifetime whose context is also canceled with parent. The caller must call Stop.
func New(parent context.Context) *Lifetime {
	l := &Lifetime{}
	l.ctx, l.cancel = context.WithCancelCause(parent)
	return l
}

// Start returns a new lifetime that runs fn. The caller must call Stop.
func Start(fn func(ctx context.Context)) *Lifetime {
	l := New(context.Background())
	l.Go(fn)
	return l
}

// Context returns the context that Go passes to its functions.
func (l *Lifetime) Context() context.Context { return l.ctx }

// Go runs fn on a new goroutine. After Cancel or Stop, it returns false and does not run fn.
func (l *Lifetime) Go(fn func(ctx context.Context)) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.canceled {
		return false
	}
	l.wg.Go(func() { fn(l.ctx) })
	return true
}

// Cancel cancels the context with cause, and does not wait. The first cause stays; nil means context.Canceled.
func (l *Lifetime) Cancel(cause error) {
	l.mu.Lock()
	l.canceled = true
	l.mu.Unlock()
	l.cancel(cause)
}

// Stop cancels the context and waits for the goroutines, so none of them may call it. It is idempotent.
func (l *Lifetime) Stop() {
	l.Cancel(nil)
	l.wg.Wait()
}
