package router

import (
	"cmp"
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/contract/leader"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
)

// BatchShard accepts the shards that this node serves from its own replica.
func (b backend) BatchShard(key []byte) (uint64, bool) {
	r := b.routes()
	d := r.sole()
	if d == nil {
		d, _ = r.span(keys.Point(key))
	}
	if !r.takesBatches(d) {
		return 0, false
	}
	return d.ShardID(), true
}

func (r *routing) takesBatches(d dataShard) bool {
	return d != nil && d.replica() != nil && r.system.State().CommandsLocks()
}

// WriteBatch makes one attempt at the writes, with one timeout and one turn.
func (b backend) WriteBatch(ctx context.Context, shardID uint64, writes []*contract.Write, waiting func()) {
	a, err := b.access(ctx)
	r := b.routes()
	d := r.shards[shardID]
	if err != nil || !r.takesBatches(d) || !d.led() {
		contract.Fail(writes, cmp.Or(err, contract.ErrDeclined))
		return
	}
	n := len(writes)
	taken, commands, requests := make([]*contract.Write, 0, n), make([]shard.Sent, 0, n), make([]proto.Message, 0, n)
	for _, w := range writes {
		c, ok := r.batchCommand(ctx, a, d, w.Request)
		if !ok || !d.replica().Batchable(w.Request) {
			w.Err = contract.ErrDeclined
			continue
		}
		taken, requests = append(taken, w), append(requests, w.Request)
		commands = append(commands, shard.Sent{Guard: c.guard, Kind: c.kind, Request: w.Payload})
	}
	if len(taken) == 0 {
		return
	}
	waiting()
	err = r.atLeader(ctx, d, func(ctx context.Context, l leader.Leader) error {
		return r.inTurn(ctx, shardID, len(taken), func() error {
			for i, o := range l.WriteBatch(ctx, commands, requests) {
				r.settle(taken[i], o)
			}
			return nil
		})
	})
	contract.Fail(taken, err)
}

// batchCommand returns the command that ApplyLock or Txn would propose to d, if they would do so without waiting.
func (r *routing) batchCommand(ctx context.Context, a access, d dataShard, request proto.Message) (_ command, ok bool) {
	switch req := request.(type) {
	case *lockcmd.Command:
		leases := a.leasesOf(req)
		if owner, err := r.lockShard(req); err == nil && owner == d && a.mayLock(req) == nil && !a.checksElsewhere(d, leases) {
			return a.command(shard.KindLock, req, leases...), true
		}
	case *pb.TxnRequest:
		if owner, err := r.txnShard(req); err == nil && owner == d && a.users.Txn(a.id, req) == nil {
			succeeds, known := comparesIn(d)(ctx, req) // see unchangedTxn
			return a.command(shard.KindTxn, req), succeeds || !known
		}
	}
	return command{}, false
}

// retried are the errors after which a command has certainly had no effect, and the single call tries again.
var retried = []error{raft.ErrWouldWait, raft.ErrNotLeader, raft.ErrNotApplied, raft.ErrTooManyRequests, shard.ErrFrozen}

// settle gives a write its command's outcome. A command that the shard has rejected is declined too, because
// the single call decides which rejections to retry.
func (r *Router) settle(w *contract.Write, o raft.Outcome) {
	switch {
	case o.Err == nil:
		w.Result, w.Err = responseOf[interface{ GetHeader() *pb.ResponseHeader }](r, o.Result)
	case o.Applied, slices.ContainsFunc(retried, func(err error) bool { return errors.Is(o.Err, err) }):
		w.Err = contract.ErrDeclined
	default:
		w.Err = o.Err
	}
}

// LeaseRenewBatch declines everything if auth is enabled, because each lease then needs a check of its keys.
func (b backend) LeaseRenewBatch(ctx context.Context, ids []int64) (ttls []int64) {
	r := b.routes()
	a, err := r.access(ctx)
	if err != nil || len(ids) == 0 || a.users.Enabled || r.holdsOnAll(a) != nil {
		return nil
	}
	var home dataShard
	for _, id := range ids {
		d, err := r.lease(id)
		if err != nil || home != nil && d != home {
			return nil
		}
		home = d
	}
	_ = r.atLeader(ctx, home, func(ctx context.Context, l leader.Leader) error {
		ttls, err = l.RenewBatch(ctx, a.epoch(), ids)
		return err
	})
	return ttls
}
