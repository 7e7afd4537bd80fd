package router

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// These methods are Read and Write in the form of etcd's calls, without the checks of package keyspace.

// Range serves a range request.
func (r *Router) Range(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	return r.Read(ctx, Query{Range: req})
}

// Put writes one key.
func (r *Router) Put(ctx context.Context, req *pb.PutRequest) (*pb.PutResponse, error) {
	return WriteOne[*pb.PutResponse](ctx, r, req, WithinQuota)
}

// DeleteRange deletes the keys of a range.
func (r *Router) DeleteRange(ctx context.Context, req *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return WriteOne[*pb.DeleteRangeResponse](ctx, r, req, WithinQuota)
}

// Txn runs a transaction.
func (r *Router) Txn(ctx context.Context, req *pb.TxnRequest) (*pb.TxnResponse, error) {
	return WriteOne[*pb.TxnResponse](ctx, r, req, WithinQuota)
}
