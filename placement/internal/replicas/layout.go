package replicas

import (
	"maps"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/layout"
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
	if s.partial(state) {
		s.publishPartialLocked(state)
		l := s.Layout()
		if !s.withdrawsLocked() && !slices.ContainsFunc(l.State.Map, func(p shardmap.Span) bool { return l.Shards[p.Shard] == nil }) {
			s.reduced.Store(false)
		}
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

// partial reports whether the node may serve some shards from other nodes' replicas.
func (s *Set) partial(state *system.State) bool { return state.Partial() || s.reduced.Load() }

// Bypass sets Layout.Bypassed. The replicas that it withdraws keep running, but leave the layout until a later call returns
// them. It may be called before Start. The map must not be changed afterwards.
func (s *Set) Bypass(reasons map[uint64]layout.Reason) {
	s.mu.lock()
	defer s.mu.unlock()
	s.bypassed = reasons
	if s.withdrawsLocked() {
		s.reduced.Store(true)
	}
	state, _ := s.c.State()
	switch old := s.Layout(); {
	case old == nil: // Start publishes the first layout
	case s.partial(state):
		s.publishLocked(state)
	default:
		// The state may name shards whose replicas have not started yet, and this layout must have them all.
		s.switchLocked(layout.New(old.State, old.Shards))
	}
}

// withdrawsLocked reports whether any replica is withdrawn. s.mu must be held.
func (s *Set) withdrawsLocked() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(s.bypassed)), layout.Reason.Withdraws)
}

// publishPartialLocked publishes the local replicas that are active and not withdrawn, joining or leaving. s.mu
// must be held.
func (s *Set) publishPartialLocked(state *system.State) {
	usable := maps.Clone(s.Running())
	maps.DeleteFunc(usable, func(id uint64, d *shard.Data) bool {
		replicaID := d.Replica().ReplicaID()
		return s.bypassed[id].Withdraws() || !d.Descriptor().HasDescriptor() ||
			replicaID == state.Shards[id].Joining || state.Leaves(id, replicaID) || state.Dropped(id, replicaID)
	})
	old := s.Layout()
	if old != nil && s.awaitsTargetsLocked(old.State, state) {
		state = old.State
	}
	s.switchLocked(layout.New(state, usable))
}

// awaitsTargetsLocked reports whether the node keeps an old map because its own replicas of new shards are
// about to be activated. It waits for one election timeout at most, and then reaches them on other nodes.
// s.mu must be held.
func (s *Set) awaitsTargetsLocked(old, state *system.State) bool {
	awaited := slices.ContainsFunc(state.Map, func(p shardmap.Span) bool {
		d := s.Get(p.Shard)
		return !old.Active(p.Shard) && d != nil && !d.Descriptor().HasDescriptor() && state.Shards[p.Shard].Born[d.Replica().ReplicaID()] != 0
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

// switchLocked adds the bypasses to a layout and makes it the current one, unless it equals that. s.mu must be held.
func (s *Set) switchLocked(next *layout.Layout) {
	next.Bypassed = s.bypassed
	if old := s.Layout(); old != nil && old.Matches(next.State) && maps.Equal(old.Shards, next.Shards) && maps.Equal(old.Bypassed, next.Bypassed) {
		next.Retire()
		return
	}
	if old := s.layout.Swap(next); old != nil {
		old.Retire()
	}
	s.notify()
}

// Groups returns the Raft side of the replicas that Serving returns. With partial replication it includes
// the withdrawn, joining and leaving replicas of active shards, because these may vote and lead.
func (s *Set) Groups() map[uint64]*raft.Replica {
	state, _ := s.c.State()
	groups := make(map[uint64]*raft.Replica)
	if !s.partial(state) {
		for id, d := range s.Serving() {
			groups[id] = d.Replica()
		}
		return groups
	}
	for id, d := range s.Running() {
		if state.Active(id) && d.Descriptor().HasDescriptor() && !state.Dropped(id, d.Replica().ReplicaID()) {
			groups[id] = d.Replica()
		}
	}
	return groups
}

// Own returns the replicas that serve or are withdrawn.
func (s *Set) Own() (own []*raft.Replica) {
	l := s.Layout()
	for id, d := range s.Running() {
		if l.Shards[id] != nil || l.Withdrawn(id) {
			own = append(own, d.Replica())
		}
	}
	return own
}
