package shard

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/base/revset"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// OtherShards is how a data shard reaches the others. Calls go to the shard's leader, and are retried while they
// certainly were not applied.
type OtherShards interface {
	SharedLeases
	IdleLeases
	Transactions
	// KeepalivePending reports whether this node has read a keepalive for a lease and not yet served it.
	KeepalivePending(id int64) bool
	// RevisionsAssigned reports that a shard which this node leads has proposed revisions up to rev. It does not block.
	RevisionsAssigned(shardID uint64, rev int64)
	// Published reports commands whose changes a local replica has made visible. It does not block.
	Published(p Published)
}

// Published describes the commands that a replica of an ordered shard has just applied.
type Published struct {
	ShardID uint64
	// Store identifies the replica among those that the node has had of the shard.
	Store *mvcc.Store
	// Confined lists the commands' revisions that cannot change another shard.
	Confined []revset.Interval
	// CrossShard says that a command belongs to a cross-shard transaction, whose revision no replica will list.
	CrossShard bool
}

// SharedLeases is the part of OtherShards for leases with keys on several shards.
type SharedLeases interface {
	// Register records at a lease's owner that a shard may have keys of it. It may return lease.ErrNotFound.
	Register(ctx context.Context, id int64, shardID uint64) (incarnation uint64, err error)
	// Drop deletes a shard's keys of leases that have expired or were revoked.
	Drop(ctx context.Context, shardID uint64, ended []lease.Ref) error
	// EndsAtomically reports whether End replaces Drop.
	EndsAtomically() bool
	// End deletes such a lease and all its keys in one transaction. It is idempotent.
	End(ctx context.Context, primary uint64, ref lease.Ref) error
}

// IdleLeases is the part of OtherShards that drops the registrations of shards without keys of a lease.
type IdleLeases interface {
	// Successors returns the active descendants of a shard that is known to be retired, and otherwise nil.
	Successors(shardID uint64) []uint64
	// ReleaseLeases calls Data.ReleaseLeases at the leader of exactly that shard.
	ReleaseLeases(ctx context.Context, shardID uint64, refs []lease.Ref) (released []lease.Ref, err error)
}

// Transactions is the part of OtherShards for cross-shard transactions.
type Transactions interface {
	// Finish applies committed transactions on a shard.
	Finish(ctx context.Context, shardID uint64, list []commit.Finish) error
	// ResolveTransaction asks a transaction's primary shard for its outcome.
	ResolveTransaction(ctx context.Context, primary uint64, id commit.ID) (commit.Outcome, error)
	// Open reports whether a transaction's coordinator is still running it.
	Open(ctx context.Context, id commit.ID) bool
}
