package members

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// Group is one of this node's replicas. It is a *raft.Replica, except in tests.
type Group interface {
	ShardID() uint64
	ReplicaID() uint64
	Serving() uint64
	Applied() uint64
	Follows(replicaID uint64) (match uint64, ok bool)
	Resend(replicaID uint64)
	CompactFirstEntry(ctx context.Context) error
	Steps
}

// Steps reads and changes the membership of a replica's shard.
type Steps interface {
	Voters() (version uint64, voters map[uint64]string)
	Members(ctx context.Context) (raft.Members, error)
	AddNonVoting(ctx context.Context, replicaID uint64, host string, version uint64) error
	Promote(ctx context.Context, replicaID uint64, host string, version uint64) error
	Demote(ctx context.Context, replicaID, version uint64) error
	RemoveMember(ctx context.Context, replicaID, version uint64) error
}
