package remote

import (
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard"
)

// Leaders finds the leaders of data shards on other nodes.
type Leaders struct {
	// Mesh reaches the nodes.
	Mesh peercall.Mesh
	// Shard returns this node's replica of a data shard, or nil.
	Shard func(id uint64) *shard.Data
	// NodeOf returns the node that a replica of a shard is on, 0 if none is known.
	NodeOf func(shardID, replicaID uint64) uint64

	forwarder forwarder
}

var _ leader.Leaders = (*Leaders)(nil)

// remoteLeader is one shard's leader on another node, for a node with a replica.
type remoteLeader struct {
	shardCalls
	// data is this node's replica.
	data      *shard.Data
	forwarder *forwarder
}

// Leader returns the leader of a shard on another node as this node's replica knows
// it, nil if there is none.
func (l *Leaders) Leader(shardID uint64) leader.Leader {
	d := l.Shard(shardID)
	if d == nil {
		return nil
	}
	known, over := d.Replica().LeaderOfTerm()
	if known.ReplicaID == 0 || known.ReplicaID == d.Replica().ReplicaID() {
		return nil
	}
	node := l.NodeOf(shardID, known.ReplicaID)
	if node == 0 {
		return nil
	}
	found := &remoteLeader{mesh: l.Mesh, node: node, over: over, shardID: shardID, data: d}
	found.forwarder = &l.forwarder
	return found
}

// At returns the node that leads a shard, 0 if it is not known or is this one.
func (l *Leaders) At(shardID uint64) (node uint64) {
	d := l.Shard(shardID)
	if d == nil {
		return 0
	}
	known := d.Replica().Leader()
	if known.ReplicaID == 0 || known.ReplicaID == d.Replica().ReplicaID() {
		return 0
	}
	return l.NodeOf(shardID, known.ReplicaID)
}
