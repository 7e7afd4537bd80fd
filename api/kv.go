package api

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/validate"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/keyspace/usage"
)

// kvService is etcd's KV service over a Store.
type kvService struct {
	pb.UnsafeKVServer

	store   contract.Store
	headers headers
	rules   *validate.Rules
	admit   *admission
	gate    *gate
	usage   *usage.Recorder
}

var _ pb.KVServer = (*kvService)(nil)

// Range reads keys at one revision.
func (s *kvService) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if err := validate.Range(r); err != nil {
		return nil, err
	}
	return readAsCaller(ctx, s, s.store.Read, contract.Query{Range: r})
}

// readAsCaller authenticates the caller, calls read and completes the header of its response, which may be nil.
func readAsCaller[Request any](
	ctx context.Context, s *kvService, read func(context.Context, Request) (*pb.RangeResponse, error), r Request,
) (*pb.RangeResponse, error) {
	resp, err := checked(ctx, s.gate, needNothing, func(ctx context.Context) (*pb.RangeResponse, error) {
		return read(ctx, r)
	})
	if err != nil || resp == nil {
		return nil, err
	}
	resp.Header = s.headers.fill(resp.Header)
	return resp, nil
}

// RangeStream is Range in chunks of about MaxRequestBytes. The last chunk has Header, More and Count.
func (s *kvService) RangeStream(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	if err := validate.RangeStream(r); err != nil {
		return err
	}
	permitted, done := s.gate.whilePermitted(stream, func(users *auth.State, id auth.Identity) error {
		return users.Read(id, r.GetKey(), r.GetRangeEnd())
	})
	defer done()
	stream = &grpc.GenericServerStream[pb.RangeRequest, pb.RangeStreamResponse]{ServerStream: permitted}
	ctx := stream.Context()
	if ctx.Err() != nil {
		return apierr.EndOf(ctx)
	}
	_, err := checked(ctx, s.gate, needNothing, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, sendChunks(stream, s.rules.MaxRequestBytes, func(send func(*pb.RangeResponse) error) error {
			return s.store.RangeStream(ctx, r, s.rules.MaxRequestBytes, func(chunk *pb.RangeResponse) error {
				if chunk.Header != nil {
					chunk.Header = s.headers.fill(chunk.Header)
				}
				return send(chunk)
			})
		})
	})
	if err != nil && ctx.Err() != nil {
		return apierr.EndOf(ctx)
	}
	return err
}

// Put writes one key.
func (s *kvService) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	return contract.WriteOne[*pb.PutResponse](ctx, s, r, contract.WithinQuota)
}

// DeleteRange deletes the keys of a range at one revision.
func (s *kvService) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return contract.WriteOne[*pb.DeleteRangeResponse](ctx, s, r, contract.WithinQuota)
}

// Txn runs a transaction.
func (s *kvService) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return contract.WriteOne[*pb.TxnResponse](ctx, s, r, contract.WithinQuota)
}

// Compact discards the history before a revision.
func (s *kvService) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	resp, err := checked(ctx, s.gate, needRootToChange, func(ctx context.Context) (*pb.CompactionResponse, error) {
		if err := s.admit.write(ctx, contract.Single, proto.Size(r), false); err != nil {
			return nil, err
		}
		return s.store.Compact(ctx, r)
	})
	if err != nil {
		return nil, err
	}
	resp.Header = s.headers.fill(resp.Header)
	return resp, nil
}
