package leadership

import (
	"maps"
	"slices"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/system"
)

// Members is a node's current view of the cluster's members.
type Members interface {
	// Voters returns the voting nodes that are not leaving, in ascending order.
	Voters() []uint64
	// VotersOf returns those of them whose replica of a shard votes and is not leaving, in ascending order.
	VotersOf(shardID uint64) []uint64
	// NodeOf and ReplicaOf map between a shard's replicas and nodes. They return 0 if there is none.
	NodeOf(shardID, replicaID uint64) uint64
	ReplicaOf(shardID, node uint64) uint64
}

// replicas returns the local replicas in the order of their transfer. The system shard is last, because the others
// get no revisions while it moves.
func (p *Policy) replicas() []*raft.Replica {
	data := p.c.Data()
	all := make([]*raft.Replica, 0, len(data)+1)
	for _, id := range slices.Sorted(maps.Keys(data)) {
		all = append(all, data[id])
	}
	return append(all, p.c.System)
}

// leader returns the node that leads a shard, as far as this one knows, or 0.
func (p *Policy) leader(r *raft.Replica) uint64 {
	return p.c.Members.NodeOf(r.ShardID(), r.Leader().ReplicaID)
}

// loads returns the load of each node, and whether a local data shard has no leader.
func (p *Policy) loads() (loads map[uint64]int, electing bool) {
	state, data := p.c.State(), p.c.Data()
	loads = make(map[uint64]int)
	for _, r := range data {
		loads[p.leader(r)] += shardLoad
	}
	electing = loads[0] > 0
	if state.Partial() {
		loads[p.leader(p.c.System)]++
		for id := range state.Shards {
			if data[id] == nil && state.Active(id) {
				loads[p.c.Reported(id)] += shardLoad
			}
		}
	}
	return loads, electing
}

// view describes a shard that this node leads.
func (p *Policy) view(r *raft.Replica, loads map[uint64]int) shardView {
	state, id := p.c.State(), r.ShardID()
	s := shardView{id: id, leader: p.voter(state, p.c.Self, loads), moving: state.Shards[id].Move.Running}
	voters := p.c.Members.VotersOf(id)
	fast := p.c.FastQuorum(voters)
	for _, node := range voters {
		if node == p.c.Self {
			continue
		}
		v, replica := p.voter(state, node, loads), p.c.Members.ReplicaOf(id, node)
		match, responsive := r.Follows(replica)
		v.caughtUp, v.responsive, v.steady = raft.CaughtUp(match, r.Applied()), responsive, r.Steady(replica)
		v.fast = slices.Contains(fast, node)
		s.others = append(s.others, v)
	}
	return s
}

// voter describes a node without regard to a shard.
func (p *Policy) voter(state *system.State, node uint64, loads map[uint64]int) voter {
	v := voter{node: node, draining: state.Nodes[node].Draining, load: loads[node]}
	v.Condition, v.known = p.c.Health(node)
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.historyLocked(node)
	v.declined = !h.declined.Over(declineTerms)
	if state.Placement.PreferredLeaders != "" {
		v.rank = state.LeaderRank(node)
		v.distrusted, v.unfit = !h.trusted(v.Epoch, p.c.Election), h.unfit(p.c.Election)
	}
	return v
}
