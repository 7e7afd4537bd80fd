package mvcc

import (
	"cmp"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/budget"
	"github.com/latchkey-db/latchkey/internal/keys"
)

// A read is charged to the budget.Meter of its context. Apply has none, so budgets never affect replicated state.

const (
	// heavyScan is the number of versions from which a request's scans are CPU-heavy work.
	heavyScan = 8 * ctxInterval
	// kvOverhead is what a key counts in a response besides its name and value: the mean of its overhead in
	// memory and on the wire.
	kvOverhead = 96
	// opOverhead is what an operation of a transaction counts in an estimate besides its keys.
	opOverhead = 128
)

// scanned counts ctxInterval versions, and returns an error if the caller has gone. Once the scans are heavy it
// waits for a turn, which the caller must release.
func (r *reader) scanned(ctx context.Context) error {
	r.visited += ctxInterval
	return cmp.Or(r.willKeep(ctx, 0), ctx.Err())
}

// willKeep waits for the turn of a scan that will keep n versions, so that it holds none while it waits.
func (r *reader) willKeep(ctx context.Context, n int) (err error) {
	if r.visited+n >= heavyScan && r.turn == (budget.Grant{}) {
		if m := budget.MeterOf(ctx); m != nil {
			r.turn, err = m.Scan(ctx)
		}
	}
	return err
}

// responseSize returns the bytes that a request needs to answer with items.
func responseSize(req *pb.RangeRequest, items []*item) (size int64) {
	values := !req.KeysOnly || req.SortTarget == pb.RangeRequest_VALUE
	if req.Limit > 0 && int64(len(items)) > req.Limit && req.SortTarget != pb.RangeRequest_VALUE {
		items = items[:req.Limit]
	}
	for _, it := range items {
		if size += int64(len(it.key)) + kvOverhead; values {
			size += int64(it.size)
		}
	}
	return size
}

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
