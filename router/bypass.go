package router

import (
	"context"
	"maps"
	"sync/atomic"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// withRemotes adds the shards that other nodes serve to a routing that has only the local ones. It returns the routing
// for clients, in which the bypassed replicas that are still in the layout are remote too. See docs/design/remote-shards.md.
func (r *routing) withRemotes(old *routing) *routing {
	if r.providers == nil {
		return r
	}
	standIns := make(map[uint64]dataShard)
	for _, p := range r.shardMap {
		switch id, d := p.Shard, r.replicaOf(p.Shard); {
		case r.shards[id] == nil:
			r.shards[id] = r.remoteFor(old, id)
		case d != nil && r.layout.Bypassed[id] != 0 && d.Descriptor().HasDescriptor() && standIns[id] == nil:
			standIns[id] = r.remoteFor(old, id)
		}
	}
	if len(standIns) == 0 {
		return r
	}
	clients := *r
	clients.shards = maps.Clone(r.shards)
	maps.Copy(clients.shards, standIns)
	return &clients
}

// remoteFor returns the remote shard that serves a shard in r. It keeps that of the old routing if it stands in for the same
// replica, so that watchers stay open.
func (r *routing) remoteFor(old *routing, shardID uint64) *remoteShard {
	bypassed, former := r.replicaOf(shardID), old.replicaOf(shardID)
	if r.layout.Withdrawn(shardID) && former != nil && former.Descriptor().HasDescriptor() {
		bypassed = former // requests in flight may still advance it
	}
	if d := old.shards[shardID]; d != nil {
		if s := d.remote(); s != nil && (s.bypassed == bypassed || bypassed == nil && former == nil) {
			return s
		}
	}
	seen := old.seenOf(shardID)
	if bypassed != nil {
		seen = bypassed.seen
	}
	s := r.newRemoteShard(r.layout.State, shardID, seen)
	s.bypassed = bypassed
	return s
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
// replicas. Every read without a read barrier calls it, because a provider's response can arrive after the bypass has ended.
func (s *localShard) awaitFloor(ctx context.Context) error {
	floor := s.floor()
	if floor == 0 || s.Applied() >= floor {
		return nil
	}
	ctx, cancel := s.r.bounded(ctx)
	defer cancel()
	return s.AwaitApplied(ctx, floor)
}

// floor returns the log index that a provider must reach before it answers a query.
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
