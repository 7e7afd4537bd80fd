package admin

import (
	"context"
	"sync"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// whileQuorate returns a context that ends with raft.ErrTimeout after the system shard has had no leader for
// catchUpElections. That outlasts an election, and the waits of consecutive calls do not add up. The context lasts at
// least one election timeout, in which a quorum that has just returned can elect a leader.
func (s *Service) whileQuorate(ctx context.Context) (_ context.Context, done func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		for wait := s.c.Election; wait > 0 && timing.Sleep(ctx, wait); {
			wait = catchUpElections*s.c.Election - s.c.Cluster.Replica().LeaderlessFor()
		}
		cancel(raft.ErrTimeout)
	})
	return ctx, func() {
		cancel(nil)
		watching.Wait()
	}
}

// inspect runs a read for a caller who may read every key.
// The context of read ends early without a quorum, and read then returns the node's own view.
// It may have ended before read starts, so read must use it only for calls that need a quorum.
func inspect[T any](ctx context.Context, p mounted, read func(context.Context) *T) (*T, error) {
	ctx, done := p.s.whileQuorate(ctx)
	defer done()
	if err := p.host.RequireReadAll(ctx); err != nil {
		return nil, err
	}
	return read(ctx), nil
}

// requireReadAll is Host.RequireReadAll, but does not wait long without a quorum.
func (p mounted) requireReadAll(ctx context.Context) error {
	ctx, done := p.s.whileQuorate(ctx)
	defer done()
	return p.host.RequireReadAll(ctx)
}
