package leadership

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/placement/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/system"
)

// The leader preference. See docs/design/leader-preference.md.

// poll updates the standings of all nodes while there is a preference. Followers poll too, so that a new leader
// knows the history of the node that it has replaced.
func (s *Spreader) poll(ctx context.Context) {
	state := s.c.State()
	s.trust.retain(state.Placement.PreferredLeaders, func(node uint64) bool { return state.Nodes[node].ID != 0 })
	if state.Placement.PreferredLeaders == "" {
		return
	}
	var wg sync.WaitGroup
	for _, node := range s.c.Members.Voters() {
		wg.Go(func() {
			epoch := s.c.Fitness(ctx, node)
			s.trust.update(node, func(old standing) standing { return old.polled(epoch) })
		})
	}
	wg.Wait()
}

// Probation returns how much longer a node must be fit before this node offers it a leadership, and whether it is unfit now.
func (s *Spreader) Probation(node uint64) (left time.Duration, unfit bool) {
	known := s.trust.of(node)
	return time.Duration(max(known.probation()-known.fit, 0)) * s.c.Election, known.missed >= unfitAfter
}

// prefer transfers each leadership that has a better node, one at a time.
func (s *Spreader) prefer(ctx context.Context) {
	if s.c.State().Placement.PreferredLeaders == "" {
		clear(s.led)
		return
	}
	data := s.c.Data()
	maps.DeleteFunc(s.led, func(id uint64, _ ledBy) bool { return data[id] == nil && id != shardmap.SystemShard })
	all := slices.SortedFunc(maps.Values(data), func(a, b *raft.Replica) int { return cmp.Compare(a.ShardID(), b.ShardID()) })
	all = append(all, s.c.System)
	// Continue after the shard whose transfer failed last, so that it cannot keep the others from moving.
	first := 1 + slices.IndexFunc(all, func(r *raft.Replica) bool { return r.ShardID() == s.refused })
	for _, r := range slices.Concat(all[first:], all[:first]) {
		s.track(r)
		if r.Serving() == 0 {
			continue
		}
		node := s.better(ctx, r, data)
		if node == 0 {
			continue
		}
		if !s.offer(ctx, r, node) {
			s.refused = r.ShardID()
			return
		}
		s.track(r)
	}
}

// ledBy is a shard's last known leader, and the preference at that time.
type ledBy struct {
	node, term uint64
	preference string
}

// track records a shard's leader. A voter that loses a shard to a less preferred node goes on probation even if it
// reports that it is fit, because it may be unable to hold a leadership.
func (s *Spreader) track(r *raft.Replica) {
	state, leader, last := s.c.State(), r.Leader(), s.led[r.ShardID()]
	now := ledBy{s.c.Members.NodeOf(r.ShardID(), leader.ReplicaID), leader.Term, state.Placement.PreferredLeaders}
	if now.node == 0 || now == last {
		return
	}
	s.led[r.ShardID()] = now
	voters, was := state.VotersOf(r.ShardID()), state.LeaderRank(last.node)
	// In a term that this node has missed, the shard may have moved to a better voter, which then lost it.
	unsure := now.term > last.term+1 && slices.ContainsFunc(voters, func(node uint64) bool {
		return state.LeaderRank(node) < was && s.trust.of(node).missed < relapseProbation
	})
	if !unsure && last.preference == now.preference && was < state.LeaderRank(now.node) && slices.Contains(voters, last.node) {
		s.trust.update(last.node, standing.failed)
	}
}

// better returns the node that should take over a shard from this one now, or 0.
func (s *Spreader) better(ctx context.Context, r *raft.Replica, data map[uint64]*raft.Replica) uint64 {
	state := s.c.State()
	if state.Shards[r.ShardID()].Move.Running {
		return 0 // a transfer would restart the move's snapshot
	}
	// This node's own probation must not count: its peers may already trust it, and would return the shard.
	unfit := s.trust.of(s.c.Self).missed >= unfitAfter
	nodes := slices.DeleteFunc(state.VotersOf(r.ShardID()), func(node uint64) bool {
		return node == s.c.Self || !s.trust.of(node).trusted() || s.backoff.active(node) ||
			!unfit && state.LeaderRank(node) >= state.LeaderRank(s.c.Self)
	})
	if len(nodes) == 0 {
		return 0
	}
	count := countLeads(s.leads(data))
	slices.SortStableFunc(nodes, func(a, b uint64) int { return cmp.Or(state.LeaderRank(a)-state.LeaderRank(b), count[a]-count[b]) })
	for _, node := range nodes {
		if known := s.trust.of(node); known.trusted() && s.caughtUp(ctx, node, r) && s.c.Fitness(ctx, node) == known.epoch {
			return node
		}
	}
	return 0
}

// balancesWith reports whether the preference lets this node even out its leaderships with another.
func (s *Spreader) balancesWith(state *system.State, node uint64) bool {
	return state.Placement.PreferredLeaders == "" || state.LeaderRank(node) == state.LeaderRank(s.c.Self) && s.trust.of(node).trusted()
}

// compareSuccessors orders the successors of a leader that must go: trusted nodes first, and then by preference.
func (s *Spreader) compareSuccessors(state *system.State, a, b uint64) int {
	return cmp.Or(rank(!s.trust.of(a).trusted())-rank(!s.trust.of(b).trusted()), state.LeaderRank(a)-state.LeaderRank(b))
}
