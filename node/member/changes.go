package member

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/placement"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// maxChangeAttempts bounds how often a membership change is validated, if the members keep changing before it applies.
	maxChangeAttempts = 10
	// memberPoll is the interval between checks of whether a membership change is complete.
	memberPoll = 20 * time.Millisecond
)

// Service combines the system shard with this node's knowledge of its peers. It validates membership changes against which
// members are reachable and have caught up.
type Service struct {
	*system.Cluster
	member *Member
	// strict is --strict-reconfig-check.
	strict bool
}

// Service returns the member's cluster service. strict is --strict-reconfig-check.
func (m *Member) Service(strict bool) Service { return Service{m.Cluster, m, strict} }

// IsLearner reports whether this node does not vote.
func (s Service) IsLearner() bool { return s.State().Nodes[s.MemberID()].Learner }

// AddMember adds a member, whose node is started afterwards.
func (s Service) AddMember(ctx context.Context, peerURLs []string, learner bool) (id uint64, err error) {
	err = s.withLatestMembers(ctx, func(state *system.State) error {
		for _, m := range state.SortedNodes() {
			if m.Leaving && !m.Replaced && config.ShareURL(m.PeerURLs, peerURLs) {
				return fmt.Errorf("%w: %s still has this peer URL; wait for it with latchkey member remove, then retry", system.ErrLeaving, nameOf(m))
			}
		}
		if err := s.rules(ctx, state).mayAdd(learner); err != nil {
			return err
		}
		if urlTaken(state, 0, peerURLs) {
			return system.ErrPeerURLExists
		}
		id, err = s.Cluster.AddMember(ctx, peerURLs, learner, state.Cluster.Members)
		return err
	})
	return id, err
}

// UpdateMember changes a member's peer URLs.
func (s Service) UpdateMember(ctx context.Context, id uint64, peerURLs []string) error {
	return s.withLatestMembers(ctx, func(state *system.State) error {
		if _, known := state.Nodes[id]; !known {
			return system.ErrNotMember
		}
		if urlTaken(state, id, peerURLs) {
			return system.ErrPeerURLExists
		}
		return s.Cluster.UpdateMember(ctx, id, peerURLs, state.Cluster.Members)
	})
}

// urlTaken reports whether a member other than id has one of the addresses, in any spelling. The system shard
// compares only texts, because replicas of every release must apply a change alike.
func urlTaken(state *system.State, id uint64, peerURLs []string) bool {
	return slices.ContainsFunc(state.SortedNodes(), func(m system.NodeRecord) bool {
		return m.ID != id && config.ShareURL(m.PeerURLs, peerURLs)
	})
}

// PromoteMember makes a learner that has caught up a voter, and returns when it votes in all shards.
func (s Service) PromoteMember(ctx context.Context, id uint64) error {
	err := s.withLatestMembers(ctx, func(state *system.State) error {
		m, known := state.Nodes[id]
		switch {
		case !known:
			return system.ErrNotMember
		case !m.Learner:
			return system.ErrNotLearner
		case !s.caughtUp(ctx, id, s.shared(id)):
			return system.ErrLearnerBehind
		}
		if err := s.rules(ctx, state).mayVote(); err != nil {
			return err
		}
		return s.Cluster.PromoteMember(ctx, id, state.Cluster.Members)
	})
	if err != nil {
		return err
	}
	return s.await(ctx, func(ctx context.Context) bool { return s.Votes(ctx, id) })
}

// RemoveMember removes a member, excludes its name from automatic joining, and returns when it has no replicas any more.
func (s Service) RemoveMember(ctx context.Context, id uint64) error {
	err := s.withLatestMembers(ctx, func(state *system.State) error {
		m, known := state.Nodes[id]
		switch {
		case !known:
			return system.ErrNotMember
		case !m.Leaving:
			if err := s.rules(ctx, state).mayRemove(m); err != nil {
				return err
			}
		case m.Replaced || !m.Started() || state.Excludes(m.Name):
			return nil
		}
		return s.Cluster.RemoveMember(ctx, id, true, state.Cluster.Members)
	})
	if err != nil {
		return err
	}
	return s.await(ctx, func(context.Context) bool {
		_, removed := s.State().Removed[id]
		return removed || s.member.removed.Load()
	})
}

// SetExcluded bars a name from automatic joining, or lets it join again. It does nothing while no node can join that way.
func (s Service) SetExcluded(ctx context.Context, name string, excluded bool) error {
	return s.withLatestMembers(ctx, func(state *system.State) error {
		if state.Excludes(name) == excluded {
			return nil
		}
		return s.ExcludeName(ctx, name, excluded, state.Cluster.Members)
	})
}

// withLatestMembers calls change with the latest members, so that it can validate and propose a membership change. It retries if the
// members changed before the proposal applied.
func (s Service) withLatestMembers(ctx context.Context, change func(*system.State) error) (err error) {
	for range maxChangeAttempts {
		if _, err := s.Members(ctx, true); err != nil {
			return err
		}
		state := s.State()
		if err = change(state); !errors.Is(err, system.ErrMembersChanged) {
			return err
		}
	}
	return err
}

// await waits until a change is complete or ctx ends. The change continues in the latter case.
func (s Service) await(ctx context.Context, done func(ctx context.Context) bool) error {
	for !done(ctx) {
		if !timing.Sleep(ctx, memberPoll) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// rules returns the rules that validate changes of these members.
func (s Service) rules(ctx context.Context, state *system.State) *memberRules {
	return &memberRules{
		state: state, strict: s.strict,
		reached: func(id uint64, long bool) bool {
			since, ok := s.member.Network.ReachedFor(id)
			return id == s.MemberID() || ok && (!long || since >= SilentElections*s.member.c.Election)
		},
		short: func(id uint64) bool { return s.member.Board.Condition(id).Space != diskspace.Enough },
		caughtUp: func(id uint64) bool {
			if state.Placement.Factor != 0 {
				return s.caughtUp(ctx, id, []placement.Group{s.Replica()}) // the data shards have their own majorities
			}
			return s.caughtUp(ctx, id, s.shared(id))
		},
	}
}

// shared returns this node's replicas of the shards that another node is to have, too. It omits withdrawn ones, which may be stale.
func (s Service) shared(id uint64) []placement.Group {
	state, layout := s.State(), s.member.Replicas.Layout()
	return slices.DeleteFunc(s.member.groups(), func(g placement.Group) bool {
		if layout != nil && layout.Withdrawn(g.ShardID()) {
			return true
		}
		replica := state.ReplicaOf(g.ShardID(), id)
		return state.Partial() && g.ShardID() != shardmap.SystemShard && (replica == 0 || state.Leaves(g.ShardID(), replica))
	})
}

// caughtUp reports whether a node has applied about as much as some replicas of this one.
func (s Service) caughtUp(ctx context.Context, id uint64, groups []placement.Group) bool {
	if id == s.MemberID() {
		return true
	}
	for _, g := range groups {
		index, err := s.member.applied(ctx, id, g.ShardID())
		if err != nil || !raft.CaughtUp(index, g.Applied()) {
			return false
		}
	}
	return true
}

// Votes reports whether a node has a voter in each shard that both nodes hold, except for a standby's system shard.
func (s Service) Votes(ctx context.Context, id uint64) bool {
	for _, g := range s.shared(id) {
		if g.ShardID() == shardmap.SystemShard && s.State().Nodes[id].Standby {
			continue
		}
		have, err := g.Members(ctx)
		if err != nil {
			return false
		}
		if _, ok := have.Voters[s.State().ReplicaOf(g.ShardID(), id)]; !ok {
			return false
		}
	}
	return true
}

// groups returns this node's replicas.
func (m *Member) groups() []placement.Group {
	all := []placement.Group{hooked[placement.Group](m.c.Hooks.Group, m.Cluster.Replica())}
	for _, r := range m.Replicas.Groups() {
		all = append(all, hooked[placement.Group](m.c.Hooks.Group, r))
	}
	return all
}

// followMembers reaches the nodes that become members, and forgets those that are removed, until ctx ends.
func (m *Member) followMembers(ctx context.Context) {
	forgotten := make(map[uint64]bool)
	for {
		state, changed := m.Cluster.Changes()
		for _, id := range m.Roster.Nodes() {
			m.Network.Reach(id)
		}
		for id := range state.Removed {
			if !forgotten[id] {
				forgotten[id] = true
				m.Network.Forget(id)
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
