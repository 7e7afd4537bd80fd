// Package direct lets tests write through a router in the form of etcd's calls, without the checks of package keyspace.
package direct

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/router"
)

// Writer makes single writes.
type Writer struct{ router router.Writer }

// To returns the writer of a router.
func To(r router.Writer) Writer { return Writer{r} }

// Put writes one key.
func (w Writer) Put(ctx context.Context, req *pb.PutRequest) (*pb.PutResponse, error) {
	return router.WriteOne[*pb.PutResponse](ctx, w.router, req, router.WithinQuota)
}

// DeleteRange deletes the keys of a range.
func (w Writer) DeleteRange(ctx context.Context, req *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return router.WriteOne[*pb.DeleteRangeResponse](ctx, w.router, req, router.WithinQuota)
}

// Txn runs a transaction.
func (w Writer) Txn(ctx context.Context, req *pb.TxnRequest) (*pb.TxnResponse, error) {
	return router.WriteOne[*pb.TxnResponse](ctx, w.router, req, router.WithinQuota)
}
