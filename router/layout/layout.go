// Package layout describes the shards by which a node routes requests. The placement service publishes layouts,
// and the router reads them.
//
// This package is not a public API.
package layout

import (
	"context"
	"slices"

	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// Reason says why a node bypasses a local replica. The zero value means that it does not.
// See docs/design/remote-shards.md.
type Reason int

const (
	// SlowDisk means that the replica is current, but the node's clients should not wait for its disk.
	SlowDisk Reason = iota + 1
	// Behind means that the replica is stuck, or is catching up after a pause.
	Behind
	// FullDisk means that the replica is paused for lack of disk space, or is about to pause.
	FullDisk
)

// Withdraws reports whether the replica may be arbitrarily stale. It then serves nobody, and is missing from Layout.Shards.
// Any other bypassed replica still serves hashes, backups, reshards and other gateways.
func (r Reason) Withdraws() bool { return r == Behind || r == FullDisk }

// Layout is one version of the shard map together with the local replicas of its shards. It is
// immutable.
type Layout struct {
	// State is a system state of the layout's epoch. Only its map, shard records and last rollback belong to the layout.
	State *system.State
	// Shards are the local replicas that the node serves from, by ID. With partial replication, the other
	// shards of the map are served by other nodes.
	Shards map[uint64]*shard.Data
	// Bypassed has the shards that this node serves through other nodes although it has a replica, with the reason.
	Bypassed map[uint64]Reason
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

// Withdrawn reports whether a shard's local replica is bypassed for a reason that withdraws it.
func (l *Layout) Withdrawn(shardID uint64) bool { return l.Bypassed[shardID].Withdraws() }

// Retire ends l.Current. Only the layout's creator may call it.
func (l *Layout) Retire() { l.replace() }

// Lacking returns the shards whose local replicas hold no state yet, in ascending order.
func (l *Layout) Lacking() (shards []uint64) {
	for id, d := range l.Shards {
		if !d.Descriptor().HasDescriptor() {
			shards = append(shards, id)
		}
	}
	slices.Sort(shards)
	return shards
}
