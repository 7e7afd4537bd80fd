package mvcc

import (
	"cmp"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// A read is charged to the budget.Meter of its context. Apply has none, so budgets never affect replicated state.

const (
	// heavyScan is the number of versions from which a request's scans are CPU-heavy work.
	heavyScan = 8 * ctxInterval
	// kvOverhead is the bytes charged per returned key in addition to its key and value: the mean of its overhead in
	// memory and on the wire.
	kvOverhead = 96
)

// scanned records that a scan has visited ctxInterval more versions, and fails if ctx is done. Once the request is
// heavy, it waits for a slot in the CPU budget (r.turn), which the caller must release.
func (r *reader) scanned(ctx context.Context) error {
	r.visited += ctxInterval
	return cmp.Or(r.admitScan(ctx, 0), ctx.Err())
}

// admitScan waits for a slot in the CPU budget if n more versions make the request heavy. A scan calls it before it
// collects them, so that it uses no memory while it waits.
func (r *reader) admitScan(ctx context.Context, n int) (err error) {
	if r.visited+n >= heavyScan && r.turn == (budget.Grant{}) {
		if m := budget.MeterOf(ctx); m != nil {
			r.turn, err = m.Scan(ctx)
		}
	}
	return err
}

// responseSize estimates the memory, in bytes, needed to respond to req with items.
func responseSize(req *pb.RangeRequest, items []*item) (size int64) {
	values := !req.KeysOnly || req.SortTarget == pb.RangeRequest_VALUE
	if req.Limit > 0 && int64(len(items)) > req.Limit && req.SortTarget != pb.RangeRequest_VALUE {
		items = items[:req.Limit]
	}
	for _, it := range items {
		size += int64(it.keyLen) + kvOverhead
		if values {
			size += int64(it.size)
		}
	}
	return size
}
