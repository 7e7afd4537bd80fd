package router

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

// These released methods forward to Read and Write, which the server calls directly.

// Range serves a range request.
func (r *Router) Range(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	return backend{r}.Read(ctx, contract.Query{Range: req})
}

// RangeEntries is Range, but may omit the values that the lock API has not written.
func (r *Router) RangeEntries(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	return backend{r}.Read(ctx, contract.Query{Range: req, Filter: contract.Entries})
}

// RangeQueue reads a lock queue: the leased keys directly under the prefix req.Key. Other keys still count toward
// req.Limit. Like RangeEntries, it may omit values.
func (r *Router) RangeQueue(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	return backend{r}.Read(ctx, contract.Query{Range: req, Filter: contract.Queue})
}

// RangeInShard reads the newest keys of one shard after a read barrier of that shard alone, without the oracle. It shows
// every change of the keys that was acknowledged before the call, but its revision may be below those of other shards.
func (r *Router) RangeInShard(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	return backend{r}.Read(ctx, contract.Query{Range: req, Consistency: contract.InShard, Scope: carriedScope(ctx)})
}

// RangeQueueInShard is RangeQueue with the consistency of RangeInShard, if the queue is on one shard.
func (r *Router) RangeQueueInShard(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	return backend{r}.Read(ctx, contract.Query{Range: req, Consistency: contract.InShard, Filter: contract.Queue, Scope: carriedScope(ctx)})
}

// RangeLocal reads the nearest replica of one shard, however stale it is. It checks no permissions.
func (r *Router) RangeLocal(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	return backend{r}.Read(ctx, contract.Query{Range: req, Consistency: contract.Hint})
}

// Peek is a serializable Range that checks no permissions. It returns raft.ErrTimeout if it cannot reach revision least.
func (r *Router) Peek(ctx context.Context, req *pb.RangeRequest, least int64) (*pb.RangeResponse, error) {
	return backend{r}.Read(ctx, contract.Query{Range: req, Consistency: contract.Peek, MinRevision: least})
}

// PeekQueue reads a lock queue like RangeQueue, but is serializable and checks no permissions (see Peek).
func (r *Router) PeekQueue(ctx context.Context, req *pb.RangeRequest, least int64) (*pb.RangeResponse, error) {
	return backend{r}.Read(ctx, contract.Query{Range: req, Consistency: contract.Peek, Filter: contract.Queue, MinRevision: least})
}

// Put writes one key.
func (r *Router) Put(ctx context.Context, req *pb.PutRequest) (*pb.PutResponse, error) {
	return contract.WriteOne[*pb.PutResponse](ctx, backend{r}, req, contract.WithinQuota)
}

// DeleteRange deletes the keys of a range.
func (r *Router) DeleteRange(ctx context.Context, req *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return contract.WriteOne[*pb.DeleteRangeResponse](ctx, backend{r}, req, contract.WithinQuota)
}

// Txn runs a transaction.
func (r *Router) Txn(ctx context.Context, req *pb.TxnRequest) (*pb.TxnResponse, error) {
	return contract.WriteOne[*pb.TxnResponse](ctx, backend{r}, req, contract.WithinQuota)
}

// ApplyLock runs a command of the lock API on the shard of its key.
func (r *Router) ApplyLock(ctx context.Context, req *lockcmd.Command) (*lockcmd.Result, error) {
	return contract.WriteOne[*lockcmd.Result](ctx, backend{r}, req, contract.WithinQuota)
}
