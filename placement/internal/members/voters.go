package members

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/internal/probation"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// voterDeadAfter bounds the time for which a voter may lag or be silent before a standby replaces it.
	voterDeadAfter = 30 * time.Second
	// steadyAfter is how long a standby must keep up before it may displace a live voter. A gap of longGap restarts that time.
	steadyAfter = 10 * time.Second
	longGap     = 3 * time.Second
)

// steadyTerms lengthen steadyAfter each time the node was dead.
var steadyTerms = probation.Terms{Initial: steadyAfter, First: 2 * steadyAfter, Max: 64 * steadyAfter}

// uptime is a leader's observation of a system replica.
type uptime struct {
	down      time.Duration
	dead      bool
	probation probation.Probation
}

// observed returns the uptime one interval later.
func (u uptime) observed(keepsUp bool, deadAfter time.Duration) uptime {
	if keepsUp {
		u.probation.Serve(steadyTerms, interval)
		return uptime{probation: u.probation}
	}
	u.down += interval
	if u.down >= longGap {
		u.probation.Restart()
	}
	if u.down >= deadAfter && !u.dead {
		u.dead = true
		u.probation.Fail()
	}
	return u
}

func (u uptime) steady() bool { return u.probation.Over(steadyTerms) }

func (u uptime) relapses() int { return u.probation.Failures() }

// uptimes has the observations of one term, by node.
type uptimes struct {
	term uint64
	of   map[uint64]uptime
}

// observe adds one interval. A chosen voter keeps up only after its promotion, so one that cannot be promoted is replaced too.
func (u *uptimes) observe(state *system.State, g Group, term uint64) {
	last := u.of
	if u.term != term {
		last = nil
	}
	u.term, u.of = term, make(map[uint64]uptime, len(state.Nodes))
	deadAfter := min(voterDeadAfter, time.Duration(state.Placement.WithDefaults().DeadAfter)*time.Second)
	_, voters := g.Voters()
	for id, node := range state.System.Replicas {
		match, ok := g.Follows(id)
		u.of[node] = last[node].observed(ok && raft.CaughtUp(match, g.Applied()) && (state.Nodes[node].Standby || voters[id] != ""), deadAfter)
	}
}

// chooseVoters updates the standby marks if the system shard, g, has a cap on its voters (docs/design/voters.md).
func (d *Driver) chooseVoters(ctx context.Context, g Group, term uint64) {
	state := d.c.Record.State()
	if state.Placement.SystemVoters == 0 {
		d.uptimes = uptimes{}
		return
	}
	d.uptimes.observe(state, g, term)
	standbys := chooseStandbys(state, state.System.Replicas[g.ReplicaID()], d.uptimes.of)
	if slices.Equal(standbys, state.Standbys()) {
		return
	}
	if err := d.c.Record.SetStandbys(ctx, standbys, state.Cluster.Members); err != nil {
		d.c.Log.Debug("cannot change the system shard's voters; retrying", slog.Any("error", err))
		return
	}
	var names []string
	for _, n := range state.Voters() {
		if !slices.Contains(standbys, n.ID) {
			names = append(names, n.Name)
		}
	}
	d.c.Log.Info("chose the system shard's voters", slog.Any("voters", names))
}

// chooseStandbys returns the members that should not vote, in rising order. A leaving member keeps its mark.
func chooseStandbys(state *system.State, leader uint64, seen map[uint64]uptime) (standbys []uint64) {
	candidates := slices.DeleteFunc(state.SortedNodes(), func(n system.NodeRecord) bool {
		u, joined := seen[n.ID]
		return !joined || n.Learner || n.Leaving || n.ID != leader && n.Standby && u.down > 0
	})
	chosen, inZone := make(map[uint64]bool), make(map[string]int)
	unsteady := func(n system.NodeRecord) bool { return n.Standby && !seen[n.ID].steady() }
	for range min(state.Placement.SystemVoters, len(candidates)) {
		best := slices.MinFunc(candidates, func(a, b system.NodeRecord) int {
			return cmp.Or(
				falseFirst(chosen[a.ID], chosen[b.ID]),
				falseFirst(a.ID != leader, b.ID != leader),
				falseFirst(seen[a.ID].dead, seen[b.ID].dead),
				falseFirst(unsteady(a), unsteady(b)),
				falseFirst(a.Draining, b.Draining),
				cmp.Compare(inZone[a.Zone], inZone[b.Zone]),
				cmp.Compare(state.LeaderRank(a.ID), state.LeaderRank(b.ID)),
				falseFirst(a.Standby, b.Standby),
				cmp.Compare(seen[a.ID].down, seen[b.ID].down),
				cmp.Compare(seen[a.ID].relapses(), seen[b.ID].relapses()),
			)
		})
		chosen[best.ID] = true
		inZone[best.Zone]++
	}
	for _, n := range state.SortedNodes() {
		if !chosen[n.ID] && (n.Standby || !n.Leaving) {
			standbys = append(standbys, n.ID)
		}
	}
	return standbys
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}
