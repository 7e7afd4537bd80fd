package replicas

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// Layout is one version of the shard map together with the local replicas of its shards. It is
// immutable.
type Layout struct {
	// State is a system state of the layout's epoch. Only its map and shard records belong to the layout.
	State *system.State
	// Shards are the local replicas of the shards in the map, by ID.
	Shards map[uint64]*shard.Data
	// Current ends when the node has a newer layout.
	Current context.Context //nolint:containedctx // its lifetime is the layout's
	replace context.CancelFunc
}

// NewLayout returns the layout of a state, with those of the replicas that are in its map.
func NewLayout(state *system.State, replicas map[uint64]*shard.Data) *Layout {
	l := &Layout{State: state, Shards: make(map[uint64]*shard.Data)}
	l.Current, l.replace = context.WithCancel(context.Background())
	for _, p := range state.Map {
		if d := replicas[p.Shard]; d != nil {
			l.Shards[p.Shard] = d
		}
	}
	return l
}

// Layout returns the layout by which the node routes requests, or nil before Start.
func (s *Set) Layout() *Layout { return s.layout.Load() }

// Serving returns the replicas of the current layout by shard ID. The map must not be changed.
func (s *Set) Serving() map[uint64]*shard.Data {
	if l := s.Layout(); l != nil {
		return l.Shards
	}
	return nil
}

// publishLocked switches to the map of a state once the local replicas of all its shards are active, so that
// no request reads one that is incomplete. A node whose layout is incomplete serves nobody yet, and
// switches at once. s.mu must be held.
func (s *Set) publishLocked(state *system.State) {
	old := s.Layout()
	if old != nil && old.State.Cluster.Epoch == state.Cluster.Epoch {
		return
	}
	next := NewLayout(state, s.Running())
	if old != nil && len(old.lacking()) == 0 && len(next.lacking()) > 0 {
		next.replace()
		return
	}
	s.layout.Store(next)
	if old != nil {
		old.replace()
	}
	s.notify()
}

// Groups returns the Raft side of the replicas that Serving returns.
func (s *Set) Groups() map[uint64]*raft.Replica {
	groups := make(map[uint64]*raft.Replica)
	for id, d := range s.Serving() {
		groups[id] = d.Replica()
	}
	return groups
}
