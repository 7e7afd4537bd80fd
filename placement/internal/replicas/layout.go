package replicas

import (
	"maps"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/placement/layout"
	"github.com/latchkey-db/latchkey/internal/placement/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// Layout returns the layout by which the node routes requests, or nil before Start.
func (s *Set) Layout() *layout.Layout { return s.layout.Load() }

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
	if state.Partial() {
		s.publishPartialLocked(state)
		return
	}
	old := s.Layout()
	if old != nil && old.Matches(state) {
		return
	}
	next := layout.New(state, s.Running())
	if old != nil && len(old.Lacking()) == 0 && len(next.Lacking()) > 0 {
		next.Retire()
		return
	}
	s.switchLocked(next)
}

// publishPartialLocked publishes the local replicas that are active and neither joining nor leaving. s.mu
// must be held.
func (s *Set) publishPartialLocked(state *system.State) {
	usable := maps.Clone(s.Running())
	maps.DeleteFunc(usable, func(id uint64, d *shard.Data) bool {
		replicaID := d.Replica().ReplicaID()
		return !d.Shape().HasShape() || replicaID == state.Shards[id].Joining || state.Leaves(id, replicaID) || state.Dropped(id, replicaID)
	})
	old := s.Layout()
	if old != nil && s.awaitsTargetsLocked(old.State, state) {
		state = old.State
	}
	next := layout.New(state, usable)
	if old != nil && old.Matches(state) && maps.Equal(old.Shards, next.Shards) {
		next.Retire()
		return
	}
	s.switchLocked(next)
}

// awaitsTargetsLocked reports whether the node keeps an old map because its own replicas of new shards are
// about to be activated. It waits for one election timeout at most, and then reaches them on other nodes.
// s.mu must be held.
func (s *Set) awaitsTargetsLocked(old, state *system.State) bool {
	awaited := slices.ContainsFunc(state.Map, func(p shardmap.Piece) bool {
		d := s.Get(p.Shard)
		return !old.Active(p.Shard) && d != nil && !d.Shape().HasShape() && state.Shards[p.Shard].Born[d.Replica().ReplicaID()] != 0
	})
	if !awaited {
		return false
	}
	if s.awaitedEpoch != state.Cluster.Epoch {
		s.awaitedEpoch, s.awaitedUntil = state.Cluster.Epoch, time.Now().Add(s.c.Election)
		time.AfterFunc(s.c.Election, s.notify)
	}
	return time.Now().Before(s.awaitedUntil)
}

// Bypass sets Layout.Bypassed.
func (s *Set) Bypass(shardIDs []uint64) {
	bypassed := make(map[uint64]bool)
	for _, id := range shardIDs {
		bypassed[id] = true
	}
	if maps.Equal(s.Layout().Bypassed, bypassed) {
		return
	}
	s.mu.lock()
	defer s.mu.unlock()
	next := layout.New(s.Layout().State, s.Layout().Shards)
	next.Bypassed = bypassed
	s.switchLocked(next)
}

// switchLocked makes a layout the current one. If its Bypassed is nil, it inherits that. s.mu must be held.
func (s *Set) switchLocked(next *layout.Layout) {
	if old := s.Layout(); old != nil && next.Bypassed == nil {
		next.Bypassed = old.Bypassed
	}
	if old := s.layout.Swap(next); old != nil {
		old.Retire()
	}
	s.notify()
}

// Groups returns the Raft side of the replicas that Serving returns. With partial replication it includes
// the joining and leaving replicas of active shards, because these may vote and lead.
func (s *Set) Groups() map[uint64]*raft.Replica {
	state, _ := s.c.State()
	groups := make(map[uint64]*raft.Replica)
	if !state.Partial() {
		for id, d := range s.Serving() {
			groups[id] = d.Replica()
		}
		return groups
	}
	for id, d := range s.Running() {
		if state.Active(id) && d.Shape().HasShape() && !state.Dropped(id, d.Replica().ReplicaID()) {
			groups[id] = d.Replica()
		}
	}
	return groups
}
