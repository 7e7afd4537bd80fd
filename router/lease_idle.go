package router

import (
	"context"

	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/shard"
)

// LeaseReleaser is an optional extension of Leader. The method is that of shard.Data.
type LeaseReleaser interface {
	ReleaseLeases(ctx context.Context, refs []lease.Ref) (released []lease.Ref, err error)
}

var (
	_ LeaseReleaser    = (*shard.Data)(nil)
	_ shard.IdleShards = (*Router)(nil)
)

// Unregisters reports whether all nodes can drop idle lease registrations.
func (r *Router) Unregisters() bool { return r.system.State().Unregisters() }

// Successors returns the active descendants of a shard that is known to be retired, and otherwise nil.
func (r *Router) Successors(shardID uint64) []uint64 {
	rt := r.routes()
	if successors, known := rt.layout.State.Descendants(shardID); known && rt.retired(shardID) {
		return successors
	}
	return nil
}

// ReleaseLeases has a shard forget the leases that are idle there, and returns them. A retired shard releases none.
func (r *Router) ReleaseLeases(ctx context.Context, shardID uint64, refs []lease.Ref) (released []lease.Ref, err error) {
	err = r.unlessRetired(ctx, shardID, func(_ *routing, d dataShard) error {
		return r.atLeader(ctx, d, func(ctx context.Context, l Leader) (err error) {
			released, err = releaseAt(ctx, l, refs)
			return err
		})
	})
	return released, err
}

// ReleaseLeases forwards the call to the leader.
func (l heldLeader) ReleaseLeases(ctx context.Context, refs []lease.Ref) ([]lease.Ref, error) {
	return releaseAt(ctx, l.Leader, refs)
}

func releaseAt(ctx context.Context, l Leader, refs []lease.Ref) ([]lease.Ref, error) {
	if releaser, ok := l.(LeaseReleaser); ok {
		return releaser.ReleaseLeases(ctx, refs)
	}
	return nil, nil
}
