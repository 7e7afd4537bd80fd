package router

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func (r *Router) Put(ctx context.Context, req *pb.PutRequest) (*pb.PutResponse, error) {
	return WriteOne[*pb.PutResponse](ctx, r, req, WithinQuota)
}

func (r *Router) DeleteRange(ctx context.Context, req *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return WriteOne[*pb.DeleteRangeResponse](ctx, r, req, WithinQuota)
}

func (r *Router) Txn(ctx context.Context, req *pb.TxnRequest) (*pb.TxnResponse, error) {
	return WriteOne[*pb.TxnResponse](ctx, r, req, WithinQuota)
}
