package member

import (
	"context"
	"slices"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/router/remote"
)

// Leaders returns the client of data shards on other nodes.
func (m *Member) Leaders() *remote.Leaders {
	return &remote.Leaders{Mesh: m.Network, Shard: m.Replicas.Get, NodeOf: m.Roster.NodeOf}
}

// Peers returns the other members. It may be called after Open.
func (m *Member) Peers() peercall.Peers { return peers{m.Network, m.Roster} }

type peers struct {
	peercall.Mesh

	roster *Roster
}

// Others returns the IDs of the other members.
func (p peers) Others() []uint64 { return p.roster.others() }

func (r *Roster) others() []uint64 {
	return slices.DeleteFunc(r.Nodes(), func(node uint64) bool { return node == r.self })
}

// appliedMethod asks for the applied index of a node's replica, of a data shard or the system shard. A node that responds
// is available to take over the leadership.
var appliedMethod = peercall.Shard.Declare(26, "Applied", peercall.AnyNode, (*peercall.Wire).Uint[uint64], (*peercall.Wire).Uint[uint64])

// appliedElections is how many election timeouts another node has to say how far it is.
const appliedElections = 2

// applied asks another node how far its replica of a shard has applied.
func (m *Member) applied(ctx context.Context, node, shardID uint64) (uint64, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, appliedElections*m.c.Election, raft.ErrTimeout)
	defer cancel()
	return appliedMethod.Call(ctx, m.Network, node, shardID)
}

func (m *Member) serveApplied(ctx context.Context, shardID uint64) (uint64, error) {
	replica := m.Cluster.Replica()
	if shardID != shardmap.SystemShard {
		d := m.Replicas.Get(shardID)
		if d == nil {
			return 0, raft.ErrNotLeader
		}
		replica = d.Replica()
	}
	if m.Placement.Unfit() {
		return 0, raft.ErrStopped
	}
	return replica.AppliedInTerm(ctx), nil
}
