package router

import (
	"context"
	"maps"
	"sync/atomic"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// A node with a slow disk serves its clients from other nodes' replicas. See docs/design/slow-disks.md.

// withBypasses returns the routing for clients, in which the layout's bypassed shards are remote. r.rerouting must be held.
func (r *routing) withBypasses() *routing {
	if len(r.layout.Bypassed) == 0 || r.holders == nil {
		return r
	}
	next := *r
	next.shards = maps.Clone(r.shards)
	for _, d := range r.local {
		if !r.layout.Bypassed[d.ShardID()] || !d.Shape().HasShape() {
			continue
		}
		if d.bypass.Load() == nil {
			s := r.newRemoteShard(r.layout.State, d.ShardID(), d.seen)
			s.bypassed = d
			d.bypass.Store(s)
		}
		next.shards[d.ShardID()] = d.bypass.Load()
	}
	return &next
}

// seenOf returns a shard's localShard.seen, which is kept when the shard changes between local and remote.
func (r *routing) seenOf(shardID uint64) *atomic.Int64 {
	switch d := r.direct.shards[shardID]; {
	case d == nil:
		return new(atomic.Int64)
	case d.replica() != nil:
		return d.replica().seen
	default:
		return d.remote().applied
	}
}

// floor returns the highest log index that this node has seen on other replicas.
func (s *localShard) floor() uint64 { return uint64(s.seen.Load()) }

// awaitFloor keeps reads monotonic after a bypass: it waits until the local replica has applied the highest log index seen on other
// replicas. Every read without a read barrier calls it, because a holder's response can arrive after the bypass has ended.
func (s *localShard) awaitFloor(ctx context.Context) error {
	floor := s.floor()
	if floor == 0 || s.Applied() >= floor {
		return nil
	}
	ctx, cancel := s.r.bounded(ctx)
	defer cancel()
	return s.AwaitApplied(ctx, floor)
}

// floor returns the log index that a holder must reach before it answers a query.
func (s *remoteShard) floor() uint64 {
	if s.bypassed != nil {
		return max(uint64(s.applied.Load()), s.bypassed.Applied())
	}
	return uint64(s.applied.Load())
}

// Lagging reports whether a local replica is far behind the replicas that have served clients in its place.
func (r *Router) Lagging() bool {
	for _, d := range r.routes().local {
		if floor := d.floor(); floor != 0 && !raft.CaughtUp(d.Applied(), floor) {
			return true
		}
	}
	return false
}
