package control

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// Group is one of this node's replicas, *raft.Replica.
type Group interface {
	ShardID() uint64
	ReplicaID() uint64
	Serving() uint64
	Applied() uint64
	Follows(replicaID uint64) (match uint64, ok bool)
	Resend(replicaID uint64)
	CutLog(ctx context.Context) error
	Steps
}

// Steps are the members of a replica's shard and changes of them.
type Steps interface {
	Members(ctx context.Context) (raft.Members, error)
	AddNonVoting(ctx context.Context, replicaID uint64, host string, version uint64) error
	Promote(ctx context.Context, replicaID uint64, host string, version uint64) error
	RemoveMember(ctx context.Context, replicaID, version uint64) error
}

// Members are the members of a cluster as a node knows them now.
type Members interface {
	// Voters returns the nodes that vote and stay, in rising order.
	Voters() []uint64
	// VotersOf returns those of them whose replica of a shard votes and stays, in rising order.
	VotersOf(shardID uint64) []uint64
	// NodeOf and ReplicaOf map the replicas of a shard to nodes, 0 for none.
	NodeOf(shardID, replicaID uint64) uint64
	ReplicaOf(shardID, node uint64) uint64
}
