package router

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// providerLeader forwards a gateway's calls to the shard's leader. It completes read barriers on the provider's replica,
// because the gateway will read that one.
type providerLeader struct {
	to leader.Leader
	at servingReplica
}

// Confirm returns when the replica has every acknowledged write.
func (l providerLeader) Confirm(ctx context.Context) (index uint64, err error) {
	err = l.at.confirm(ctx, l.at.d)
	return l.at.d.Applied(), err
}

// CloseRevision closes rev for all keys, not only the requested ones, so that the gateway need not ask again for others. It asks
// the leader even if rev is already closed, so that the gateway learns the current auth epoch barrier.
func (l providerLeader) CloseRevision(ctx context.Context, rev int64, _ []keys.Span) (index uint64, err error) {
	err = l.at.closeAtLeader(ctx, l.at.d, rev, nil)
	return l.at.d.Applied(), err
}

// Raise raises the shard's auth epoch barrier to at least f.Epoch, and waits until the provider's replica has applied that.
func (l providerLeader) Raise(ctx context.Context, f shard.AuthBarrier) (index uint64, err error) {
	err = raiseEpochBarrier(ctx, l.at.d, f)
	return l.at.d.Applied(), err
}

// CommitBound is forwarded.
func (l providerLeader) CommitBound(ctx context.Context) (index uint64, err error) {
	return l.to.CommitBound(ctx)
}

// Renew is forwarded.
func (l providerLeader) Renew(ctx context.Context, epoch shard.AuthEpoch, id int64) (ttl int64, err error) {
	return l.to.Renew(ctx, epoch, id)
}

// RenewBatch renews nothing: a gateway without a replica renews each lease separately.
func (providerLeader) RenewBatch(context.Context, shard.AuthEpoch, []int64) (ttls []int64, err error) {
	return nil, raft.ErrWouldWait
}

// RenewAhead is forwarded.
func (l providerLeader) RenewAhead(ctx context.Context, epoch shard.AuthEpoch, id int64) (shard.Ahead, error) {
	return l.to.RenewAhead(ctx, epoch, id)
}

// TimeToLive is forwarded.
func (l providerLeader) TimeToLive(ctx context.Context, epoch shard.AuthEpoch, id int64, keys bool) (shard.LeaseLife, bool, error) {
	return l.to.TimeToLive(ctx, epoch, id, keys)
}

// ReleaseLeases is forwarded.
func (l providerLeader) ReleaseLeases(ctx context.Context, refs []lease.Ref) (released []lease.Ref, err error) {
	return l.to.ReleaseLeases(ctx, refs)
}

// CompactTo is forwarded.
func (l providerLeader) CompactTo(ctx context.Context, rev int64) error {
	return l.to.CompactTo(ctx, rev)
}

// AwaitEnded is forwarded.
func (l providerLeader) AwaitEnded(ctx context.Context, id int64) error {
	return l.to.AwaitEnded(ctx, id)
}

// Register is forwarded.
func (l providerLeader) Register(ctx context.Context, id int64, shardID uint64) (incarnation uint64, err error) {
	return l.to.Register(ctx, id, shardID)
}

// Drop is forwarded.
func (l providerLeader) Drop(ctx context.Context, ended []lease.Ref) error {
	return l.to.Drop(ctx, ended)
}

// Finish is forwarded.
func (l providerLeader) Finish(ctx context.Context, list []commit.Finish) error {
	return l.to.Finish(ctx, list)
}

// Abort is forwarded.
func (l providerLeader) Abort(ctx context.Context, id commit.ID) (commit.Outcome, error) {
	return l.to.Abort(ctx, id)
}

// ResolveTransaction is forwarded.
func (l providerLeader) ResolveTransaction(ctx context.Context, id commit.ID) (commit.Outcome, error) {
	return l.to.ResolveTransaction(ctx, id)
}
