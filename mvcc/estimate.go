package mvcc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/keys"
)

// opOverhead is what an operation of a transaction counts in an estimate besides its keys.
const opOverhead = 128

// Estimate returns the size in bytes of a transaction's response without building it, and whether it takes a
// large scan. It counts the larger branch. It stops counting above most.
func (v *View) Estimate(ctx context.Context, req *pb.TxnRequest, most int64) (size int64, heavy bool, err error) {
	e := estimator{r: &v.reader, most: most, own: ownPuts{txn: req}}
	size, err = e.txn(ctx, req)
	return size, v.visited >= heavyScan, v.settle(err)
}

type estimator struct {
	r    *reader
	most int64
	own  ownPuts
}

func (e *estimator) txn(ctx context.Context, req *pb.TxnRequest) (larger int64, err error) {
	for _, c := range req.GetCompare() {
		if len(c.GetRangeEnd()) > 0 {
			e.r.visited += e.r.count(keys.FromRange(c.Key, c.RangeEnd))
		}
	}
	for _, ops := range [][]*pb.RequestOp{req.GetSuccess(), req.GetFailure()} {
		var size int64
		for _, op := range ops {
			n, err := e.op(ctx, op)
			if size += n + opOverhead; err != nil || size > e.most {
				return size, err
			}
		}
		larger = max(larger, size)
	}
	return larger, nil
}

func (e *estimator) op(ctx context.Context, op *pb.RequestOp) (int64, error) {
	put, del := op.GetRequestPut(), op.GetRequestDeleteRange()
	switch {
	case op.GetRequestRange() != nil:
		return e.rangeKeys(ctx, op.GetRequestRange())
	case put.GetPrevKv():
		return e.stored(ctx, &pb.RangeRequest{Key: put.Key}) // a path puts a key only once
	case del.GetPrevKv():
		return e.rangeKeys(ctx, &pb.RangeRequest{Key: del.Key, RangeEnd: del.RangeEnd})
	}
	return e.txn(ctx, op.GetRequestTxn())
}

func (e *estimator) rangeKeys(ctx context.Context, req *pb.RangeRequest) (int64, error) {
	size, err := e.stored(ctx, req)
	return size + e.own.responseSize(req), err
}

// stored returns the size of a range's response before the transaction's changes.
func (e *estimator) stored(ctx context.Context, req *pb.RangeRequest) (int64, error) {
	if req.Revision > 0 && req.Revision < e.r.floor {
		return 0, nil // the transaction fails if it comes here
	}
	f, err := e.r.choose(ctx, req)
	return responseSize(req, f.items), err
}
