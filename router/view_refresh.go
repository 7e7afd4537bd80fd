package router

import (
	"context"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/periodic"
)

// refreshInterval is half the time by which an idle replica's resolved revision may lag.
const refreshInterval = 500 * time.Millisecond

// KeepResolved advances the resolved revisions of idle replicas until ctx ends, so that a serializable read has a recent
// state if the quorum is lost. It sends nothing while there are no writes.
func (r *Router) KeepResolved(ctx context.Context) {
	var overdue int64
	periodic.Run(ctx, refreshInterval, func() {
		newest := r.PeekRevision()
		r.routes().refresh(overdue, newest)
		overdue = newest
	})
}

// refresh makes one attempt to close newest on the replicas that cannot resolve overdue by themselves.
func (r *routing) refresh(overdue, newest int64) {
	calls := make(map[uint64]*closeBatch)
	for _, d := range r.local {
		d.ResolveWithin(r.published)
		if d.Resolved() >= overdue || !d.Descriptor().Ordered || d.Frozen() || !d.led() || !d.refreshing.CompareAndSwap(false, true) {
			continue
		}
		node := r.remoteLeaderNode(d)
		if calls[node] == nil {
			calls[node] = &closeBatch{rev: newest, finish: func(d *localShard, _ error) { d.refreshing.Store(false) }}
		}
		calls[node].shards = append(calls[node].shards, d)
	}
	for node, batch := range calls {
		_ = r.background(func(ctx context.Context) { r.revisionCloser.send(ctx, node, batch) }) // fails only after Close
	}
}

// Idle states that a shard has no change above revision After and up to Through. That stays true forever, on every replica.
type Idle struct {
	After   int64 `json:"after"`
	Through int64 `json:"through"`
}

// IdleShards returns the value for Config.IdleShards after a restart.
func (r *Router) IdleShards() map[uint64]Idle {
	all := make(map[uint64]Idle)
	for _, d := range r.routes().local {
		v := d.View()
		idle := Idle{After: v.Rev(), Through: v.ResolvedOf()}
		v.Close()
		if before := r.idleBefore[d.ShardID()]; before.Through > idle.Through {
			idle = before
		}
		if idle.Through > idle.After {
			all[d.ShardID()] = idle
		}
	}
	return all
}
