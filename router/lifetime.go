package router

import (
	"context"
	"sync"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// lifetime owns the router's background goroutines.
type lifetime struct {
	ctx    context.Context //nolint:containedctx // cancels the background goroutines
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup

	mu sync.Mutex
	// stopped is protected by mu.
	stopped bool
}

func newLifetime() *lifetime {
	l := &lifetime{}
	l.ctx, l.cancel = context.WithCancelCause(context.Background())
	return l
}

// run starts fn on a goroutine. After end it returns raft.ErrStopped instead.
func (l *lifetime) run(fn func(ctx context.Context)) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped {
		return raft.ErrStopped
	}
	l.wg.Go(func() { fn(l.ctx) })
	return nil
}

// end cancels the goroutines and waits for them.
func (l *lifetime) end() {
	l.mu.Lock()
	l.stopped = true
	l.mu.Unlock()
	l.cancel(raft.ErrStopped)
	l.wg.Wait()
}
