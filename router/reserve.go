package router

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
)

// scanningWrites limits a node's in-flight writes with large scans, per shard. Such a scan runs during apply, and delays
// all later commands of the shard.
const scanningWrites = 2

// writeReserved proposes a write after checking its read cost and reserving memory for its response; apply could not reject
// the write for either limit. It estimates both from the local replica, so it misses writes that are not applied yet. For a
// remote shard, the provider makes these checks. After budget.ErrTooMuchWork or a budget.Meter error, nothing was proposed.
func writeReserved(ctx context.Context, l leader.Leader, d dataShard, c command) (any, error) {
	m := budget.MeterOf(ctx)
	if d.remote() != nil || m == nil && c.kind != shard.KindTxn {
		return l.Write(ctx, c.precondition, c.kind, c.request)
	}
	v := d.replica().View()
	size, heavy, err := v.EstimateWrite(ctx, AsTxn(c.request), m.Most())
	v.Close()
	switch {
	case errors.Is(err, mvcc.ErrReplaced):
		return nil, raft.ErrNotApplied
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case err != nil:
		return nil, err
	}
	m.Restart()
	if err := m.Charge(ctx, size); err != nil {
		return nil, err
	}
	if heavy {
		turn, err := d.replica().scans.Acquire(ctx, 1)
		if err != nil {
			return nil, err
		}
		defer turn.Release()
	}
	return l.Write(ctx, c.precondition, c.kind, c.request)
}

// estimator is View.Estimate or View.EstimateWrite.
type estimator func(*mvcc.View, context.Context, *pb.TxnRequest, int64) (size int64, heavy bool, err error)

// expect reserves memory for the part of a transaction's response that comes from local replicas, so that an oversized
// transaction is rejected before its first range is built.
func (l *view) expect(ctx context.Context, req *pb.TxnRequest, estimate estimator) error {
	m := budget.MeterOf(ctx)
	if m == nil {
		return nil
	}
	var total int64
	for _, v := range l.views {
		if local, ok := v.shardView.(*mvcc.View); ok {
			size, _, err := estimate(local, ctx, req, m.Most())
			if err != nil {
				return err
			}
			total += size
		}
	}
	return m.Expect(ctx, total)
}

// ShardsOfRange returns the shards that own the keys of a range in this node's map.
func (r *Router) ShardsOfRange(key, end []byte) (shards []uint64) {
	parts, _ := r.routes().parts(keys.FromRange(key, end)) // a range that no shard owns has no parts
	for _, p := range parts {
		shards = append(shards, p.d.ShardID())
	}
	return shards
}
