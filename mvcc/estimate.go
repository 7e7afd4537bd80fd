package mvcc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// opOverhead is the estimated size of an operation's response, excluding the keys that it returns.
const opOverhead = 128

// Estimate returns the size in bytes of a transaction's response without building it, and whether the transaction needs
// a large scan. It counts the larger branch. The parameter most is a size in bytes above which it stops counting.
func (v *View) Estimate(ctx context.Context, req *pb.TxnRequest, most int64) (size int64, heavy bool, err error) {
	return v.estimate(ctx, req, most, false)
}

// EstimateWrite is Estimate for a transaction that is about to be proposed. It fails if applying the
// transaction would delay the shard's other commands for too long.
func (v *View) EstimateWrite(ctx context.Context, req *pb.TxnRequest, most int64) (size int64, heavy bool, err error) {
	return v.estimate(ctx, req, most, true)
}

func (v *View) estimate(ctx context.Context, req *pb.TxnRequest, most int64, writes bool) (size int64, heavy bool, err error) {
	e := estimator{r: &v.reader, most: most, own: ownPuts{txn: req}, work: work{r: &v.reader, writes: writes}}
	size, err = e.txn(ctx, req)
	return size, v.visited >= heavyScan || e.work.done >= heavyScan, v.checkReplaced(err)
}

type estimator struct {
	r    *reader
	most int64
	own  ownPuts
	work work
}

func (e *estimator) txn(ctx context.Context, req *pb.TxnRequest) (larger int64, err error) {
	for _, c := range req.GetCompare() {
		if err := e.work.compare(ctx, c); err != nil {
			return 0, err
		}
	}
	for _, ops := range [][]*pb.RequestOp{req.GetSuccess(), req.GetFailure()} {
		var size int64
		for _, op := range ops {
			n, err := e.op(ctx, op)
			size += n + opOverhead
			if err != nil || size > e.most {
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
	case put.GetPrevKv(), put.GetIgnoreValue():
		// A transaction cannot put a key twice, so its own puts do not affect the previous value.
		req := &pb.RangeRequest{Key: put.Key}
		items, err := e.stored(ctx, req)
		if err == nil {
			err = e.work.results(req, items)
		}
		if !put.PrevKv {
			return 0, err
		}
		return responseSize(req, items), err
	case del.GetPrevKv():
		req := &pb.RangeRequest{Key: del.Key, RangeEnd: del.RangeEnd}
		items, err := e.stored(ctx, req)
		return responseSize(req, items) + e.own.responseSize(req), err
	}
	return e.txn(ctx, op.GetRequestTxn())
}

func (e *estimator) rangeKeys(ctx context.Context, req *pb.RangeRequest) (int64, error) {
	if err := e.work.scan(ctx, req, &e.own); err != nil {
		return 0, err
	}
	items, err := e.stored(ctx, req)
	if err == nil {
		err = e.work.results(req, items)
	}
	return responseSize(req, items) + e.own.responseSize(req), err
}

// stored returns the versions that a range would return, ignoring the transaction's own writes.
func (e *estimator) stored(ctx context.Context, req *pb.RangeRequest) ([]*item, error) {
	if req.Revision > 0 && req.Revision < e.r.floor {
		return nil, nil // the transaction fails with ErrCompacted if it takes this branch
	}
	f, err := e.r.choose(ctx, req)
	return f.items, err
}
