package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/node/repair"
	"github.com/latchkey-db/latchkey/system"
)

// Autopilot says which membership changes a member makes without an operator. The zero value allows none.
type Autopilot struct {
	// Admits lets nodes join and replace their lost members.
	Admits bool
	// RemoveAfter, unless 0, is the silence after which a member is removed, if MinMembers voters remain.
	RemoveAfter time.Duration
	MinMembers  int
}

var (
	errMinMembers = errors.New("fewer than --min-members voters would remain")
	errReplacing  = errors.New("the replicas of the member that this node replaces are still being restored; see latchkey placement status")
	errNotDead    = errors.New("it has returned or is already leaving")
)

func (m *Member) startAutopilot() {
	policy := m.c.Autopilot
	if policy.Admits || policy.RemoveAfter > 0 {
		m.life.Go(m.watchSilence)
	}
	if policy.RemoveAfter > 0 {
		m.life.Go(m.removeDead)
	}
}

// CheckJoined returns an error until a node that has joined automatically adds to the cluster's redundancy: it votes
// in each of its shards or is a standby, and its predecessor is gone. An orchestrator must not stop another node earlier.
func (m *Member) CheckJoined() error {
	if !m.c.Autopilot.Admits || !m.Roster.joined || m.fullyJoined.Load() {
		return nil
	}
	state := m.Cluster.State()
	if state.Replacing(m.Roster.self) {
		return errReplacing
	}
	replicas := []*raft.Replica{m.Cluster.Replica()}
	if state.Placement.Factor == 0 { // otherwise a move keeps the old voter until the new one votes
		replicas = slices.AppendSeq(replicas, maps.Values(m.Replicas.Groups()))
	}
	for _, r := range replicas {
		if _, voters := r.Voters(); voters[r.ReplicaID()] == "" && (r.ShardID() != shardmap.SystemShard || !state.Nodes[m.Roster.self].Standby) {
			return fmt.Errorf("this node does not vote in shard %d yet", r.ShardID())
		}
	}
	m.fullyJoined.Store(true)
	return nil
}

// removeDead removes dead members while this node leads the system shard, until ctx ends.
func (m *Member) removeDead(ctx context.Context) {
	sometimes := rate.Sometimes{Interval: time.Minute}
	periodic.Run(ctx, m.c.Election, func() {
		for _, n := range m.Cluster.State().SortedNodes() {
			if m.Cluster.Replica().Serving() == 0 || !m.dead(n) {
				continue
			}
			if err := m.Service(true).dismissDead(ctx, n.ID); err != nil && ctx.Err() == nil {
				sometimes.Do(func() {
					m.log.Warn("not removing a dead member", slog.String("member", m.Roster.Name(n.ID)), slog.String("reason", err.Error()))
				})
			}
		}
	})
}

func (m *Member) dead(n system.NodeRecord) bool {
	return !n.Leaving && m.silence.of(n.ID) >= max(m.c.Autopilot.RemoveAfter, m.replaceAfter())
}

// dismissDead starts the removal of a dead member. Its name may join again.
func (s Service) dismissDead(ctx context.Context, id uint64) error {
	return s.withLatestMembers(ctx, func(state *system.State) error {
		_, promoted := s.Replica().Voters()
		// An initial member has its vote, and counts, even if it has never started.
		n, voters := state.Nodes[id], slices.DeleteFunc(state.SortedNodes(), func(v system.NodeRecord) bool {
			replica := state.ReplicaOf(shardmap.SystemShard, v.ID)
			return v.Learner || v.Leaving || replica == 0 || !v.Standby && promoted[replica] == ""
		})
		switch {
		case !s.member.dead(n):
			return errNotDead
		case len(voters) <= s.member.c.Autopilot.MinMembers && slices.ContainsFunc(voters, func(v system.NodeRecord) bool { return v.ID == id }):
			return errMinMembers
		}
		if err := cmp.Or(repair.CheckAlarms(state), s.rules(ctx, state).mayRemove(n)); err != nil {
			return err
		}
		return s.audit(ctx, "DeadMemberRemove", s.member.Roster.Name(id), []slog.Attr{slog.Duration("silent", s.member.silence.of(id))},
			func() error { return s.Cluster.RemoveMember(ctx, id, false, state.Cluster.Members) })
	})
}
