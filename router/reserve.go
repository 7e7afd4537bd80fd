package router

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard"
)

// scanningWrites limits a node's in-flight writes with large scans, per shard. Such a scan runs during apply, and delays
// all later commands of the shard.
const scanningWrites = 2

// reserve checks a write's read cost and reserves memory for its response; apply could not reject the write for either
// limit. It estimates both from the local replica, so it misses writes that are not applied yet. For a remote shard, the
// provider makes these checks. The caller calls release when the write has an outcome.
func reserve(ctx context.Context, d dataShard, kind shard.Kind, request proto.Message) (release func(), _ error) {
	m := budget.MeterOf(ctx)
	if d.remote() != nil || m == nil && kind != shard.KindTxn {
		return func() {}, nil
	}
	v := d.replica().View()
	size, heavy, err := v.EstimateWrite(ctx, AsTxn(request), m.Most())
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
	if !heavy {
		return func() {}, nil
	}
	turn, err := d.replica().scans.Acquire(ctx, 1)
	if err != nil {
		return nil, err
	}
	return turn.Release, nil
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
