package api

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// kvService is etcd's KV service.
type kvService struct {
	pb.UnsafeKVServer

	keyspace *keyspace.Keyspace
}

var _ pb.KVServer = (*kvService)(nil)

// Range reads keys at one revision.
func (s *kvService) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.keyspace.Range(ctx, r)
}

// RangeStream is Range in chunks of about MaxRequestBytes. The last chunk has Header, More and Count.
func (s *kvService) RangeStream(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	checked, done := whileAllowed(s.keyspace.Gate, stream, func(users *auth.State, id auth.Identity) error {
		return users.Read(id, r.GetKey(), r.GetRangeEnd())
	})
	defer done()
	stream = &grpc.GenericServerStream[pb.RangeRequest, pb.RangeStreamResponse]{ServerStream: checked}
	ctx := stream.Context()
	err := sendChunks(stream, s.keyspace.Limits.MaxRequestBytes, func(send func(*pb.RangeResponse) error) error {
		return s.keyspace.RangeStream(ctx, r, send)
	})
	if err != nil && ctx.Err() != nil {
		return apierr.EndOf(ctx)
	}
	return err
}

// Put writes one key.
func (s *kvService) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	return router.WriteOne[*pb.PutResponse](ctx, s.keyspace, r, router.WithinQuota)
}

// DeleteRange deletes the keys of a range at one revision.
func (s *kvService) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return router.WriteOne[*pb.DeleteRangeResponse](ctx, s.keyspace, r, router.WithinQuota)
}

// Txn runs a transaction.
func (s *kvService) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return router.WriteOne[*pb.TxnResponse](ctx, s.keyspace, r, router.WithinQuota)
}

// Compact discards the history before a revision.
func (s *kvService) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	return s.keyspace.Compact(ctx, r)
}
