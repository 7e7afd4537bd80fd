// Package leader declares how a gateway calls a data shard's leader: on its own node,
// on another, or through a provider of the shard.
//
// This package is not a public API.
package leader

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/router/provider"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// Leader has the calls that only the leader of a data shard can serve. shard.Data describes them.
//
// A call is made once. If it finds no leader or certainly had no effect, it returns raft.ErrNotLeader or
// raft.ErrNotApplied. A write with an unknown outcome returns raft.ErrTimeout.
type Leader interface {
	shard.Writer
	leases
	transactions
	Confirm(ctx context.Context) (index uint64, err error)
	CommitBound(ctx context.Context) (index uint64, err error)
	CloseRevision(ctx context.Context, rev int64, reads []keys.Span) (index uint64, err error)
	Raise(ctx context.Context, f shard.AuthBarrier) (index uint64, err error)
	CompactTo(ctx context.Context, rev int64) error
}

var _ Leader = (*shard.Data)(nil)

// leases has the calls for the leases that a shard owns or has keys of.
type leases interface {
	Renew(ctx context.Context, epoch shard.AuthEpoch, id int64) (ttl int64, err error)
	RenewBatch(ctx context.Context, epoch shard.AuthEpoch, ids []int64) (ttls []int64, err error)
	RenewAhead(ctx context.Context, epoch shard.AuthEpoch, id int64) (shard.Ahead, error)
	TimeToLive(ctx context.Context, epoch shard.AuthEpoch, id int64, keys bool) (shard.LeaseLife, bool, error)
	AwaitEnded(ctx context.Context, id int64) error
	Register(ctx context.Context, id int64, shardID uint64) (incarnation uint64, err error)
	Drop(ctx context.Context, ended []lease.Ref) error
	ReleaseLeases(ctx context.Context, refs []lease.Ref) (released []lease.Ref, err error)
}

// transactions has the calls that end cross-shard transactions.
type transactions interface {
	Finish(ctx context.Context, list []commit.Finish) error
	Abort(ctx context.Context, id commit.ID) (commit.Outcome, error)
	ResolveTransaction(ctx context.Context, id commit.ID) (commit.Outcome, error)
}

// Leaders finds the leaders of shards on other nodes.
type Leaders interface {
	// Leader returns the leader of a shard as far as this node knows, nil if it is not
	// known or is this node's own replica.
	Leader(shardID uint64) Leader
	// At returns the node of Leader, or 0 if that is nil.
	At(shardID uint64) (node uint64)
	// Open asks a node whether it still coordinates a transaction. It returns false if the node does not respond.
	Open(ctx context.Context, id commit.ID) bool
	// CloseRevision has a node close rev for all keys of shards that it leads, in one call.
	// It returns a log index for each shard that has closed rev in time.
	CloseRevision(ctx context.Context, node uint64, rev int64, shards []uint64) (indexes map[uint64]uint64, err error)
}

// Providers reaches the replicas on other nodes, for the shards of which this node has none.
type Providers interface {
	// Provider returns a node's replica of a shard. Its calls pass each status that the node sends to note,
	// before they return, and nil if the node was unreachable.
	Provider(to provider.Target, shardID uint64, note func(*provider.Status)) Provider
}

// Provider is a replica on another node. It takes the calls of a Leader, forwards them if it does not lead,
// and returns a write's result. A read barrier returns shard.ErrFrozen if the shard is frozen.
type Provider interface {
	Leader
	// Query reads the replica. Its errors are those of an idempotent call of a Leader.
	Query(ctx context.Context, q *provider.Query) (*provider.Answer, error)
}
