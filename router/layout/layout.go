// Package layout describes the shards by which a node routes requests. The placement service publishes layouts,
// and the router reads them.
package layout

import (
	"context"
	"slices"

	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// Layout is one version of the shard map together with the local replicas of its shards. It is
// immutable.
type Layout struct {
	// State is a system state of the layout's epoch. Only its map, shard records and last rollback belong to the layout.
	State *system.State
	// Shards are the local replicas that the node serves from, by ID. With partial replication, the other
	// shards of the map are served by other nodes.
	Shards map[uint64]*shard.Data
	// Bypassed are the shards whose local replicas this node's own clients should not wait for.
	Bypassed map[uint64]bool
	// Withdrawn are the shards whose local replicas are missing from Shards because they are paused or stuck.
	Withdrawn map[uint64]bool
	// Current ends when the node has a newer layout.
	Current context.Context //nolint:containedctx // its lifetime is the layout's
	replace context.CancelFunc
}

// New returns the layout of a state, with those of the replicas that are in its map.
func New(state *system.State, replicas map[uint64]*shard.Data) *Layout {
	l := &Layout{State: state, Shards: make(map[uint64]*shard.Data)}
	l.Current, l.replace = context.WithCancel(context.Background())
	for _, p := range state.Map {
		if d := replicas[p.Shard]; d != nil {
			l.Shards[p.Shard] = d
		}
	}
	return l
}

// Matches reports whether a state has the layout's epoch and last rollback.
func (l *Layout) Matches(state *system.State) bool {
	return l.State.Cluster.Epoch == state.Cluster.Epoch && l.State.Cluster.Rollback == state.Cluster.Rollback
}

// Retire ends l.Current. Only the layout's creator may call it.
func (l *Layout) Retire() { l.replace() }

// Lacking returns the shards whose local replicas hold no state yet, in ascending order.
func (l *Layout) Lacking() (shards []uint64) {
	for id, d := range l.Shards {
		if !d.Shape().HasShape() {
			shards = append(shards, id)
		}
	}
	slices.Sort(shards)
	return shards
}
