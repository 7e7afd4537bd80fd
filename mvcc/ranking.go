package mvcc

import (
	"bytes"
	"context"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// maxValueRanking is the highest limit for which a range sorted by value uses a ranking (a top-k heap). It is small
// because the ranking loads values before they are charged to the memory budget.
const maxValueRanking = 16

// ranking keeps the first versions in a request's order, so that a sorted or filtered range with a limit needs
// memory only for its result.
type ranking struct {
	r   *reader
	req *pb.RangeRequest
	// compare is the request's order, without the tie-break by key.
	compare func(a, b *item) int
	// best holds up to req.Limit+1 versions. Once full, it is a heap whose root sorts last.
	best []*item
	err  error
}

// newRanking returns nil for a request that needs no ranking.
func (r *reader) newRanking(req *pb.RangeRequest) *ranking {
	if req.Limit <= 0 || req.Limit >= math.MaxInt32 || InKeyOrder(req) ||
		req.SortTarget == pb.RangeRequest_VALUE && req.Limit > maxValueRanking {
		return nil
	}
	return &ranking{r: r, req: req, compare: orderOf(req)}
}

// orderOf returns the order of a request's results. The order by value needs loaded values.
func orderOf(req *pb.RangeRequest) func(a, b *item) int {
	compare := keyCompare(req.SortTarget)
	switch {
	case req.SortTarget == pb.RangeRequest_KEY:
		compare = compareKeys
	case req.SortTarget == pb.RangeRequest_VALUE:
		compare = func(a, b *item) int { return bytes.Compare(a.value(), b.value()) }
	case compare == nil:
		return compareKeys
	}
	if req.SortOrder == pb.RangeRequest_DESCEND {
		return func(a, b *item) int { return compare(b, a) }
	}
	return compare
}

func compareKeys(a, b *item) int { return bytes.Compare(a.key(), b.key()) }

func (k *ranking) full() bool { return int64(len(k.best)) > k.req.Limit }

// offer considers a version. Versions that compare equal must come in key order.
func (k *ranking) offer(it *item) {
	if k.err != nil || filtered(k.req, it) || k.r.childrenOf != nil && !it.leasedChild(k.r.childrenOf) {
		return
	}
	if k.req.SortTarget == pb.RangeRequest_VALUE && !it.loaded {
		var value []byte
		value, k.err = k.r.value(it)
		it = it.withValue(value)
	}
	if !k.full() {
		k.best = append(k.best, it)
		for i := len(k.best) / 2; k.full() && i >= 0; i-- {
			k.sink(i)
		}
	} else if k.compare(it, k.best[0]) < 0 {
		k.best[0] = it
		k.sink(0)
	}
}

// sink restores the heap below position i.
func (k *ranking) sink(i int) {
	after := func(a, b int) bool {
		order := k.compare(k.best[a], k.best[b])
		return order > 0 || order == 0 && compareKeys(k.best[a], k.best[b]) > 0
	}
	for child := 2*i + 1; child < len(k.best); i, child = child, 2*child+1 {
		if child+1 < len(k.best) && after(child+1, child) {
			child++
		}
		if !after(child, i) {
			return
		}
		k.best[i], k.best[child] = k.best[child], k.best[i]
	}
}

// items returns the kept versions in key order.
func (k *ranking) items() ([]*item, error) {
	slices.SortFunc(k.best, compareKeys)
	return k.best, k.err
}

// findCurrent ranks the current versions in span.
func (k *ranking) findCurrent(ctx context.Context, span keys.Span) (f found, err error) {
	r, byKey := k.r, k.req.SortTarget == pb.RangeRequest_KEY
	f.count = r.count(span)
	if f.count == 0 {
		return f, nil
	}
	n := 0
	visit := func(it *item) bool {
		k.offer(it)
		n++
		if n%ctxInterval == 0 && k.err == nil {
			k.err = r.scanned(ctx)
		}
		return k.err == nil && n < f.count && (!byKey || !k.full())
	}
	// The walk needs no end key: visit stops after f.count versions, which is cheaper than comparing keys.
	if byKey && k.req.SortOrder == pb.RangeRequest_DESCEND {
		last, _ := r.cur.GetAt(r.rank(span.Start, 0) + f.count - 1)
		r.cur.Descend(last, visit)
	} else {
		r.cur.Ascend(r.probe.of(span.Start), visit)
	}
	f.items, err = k.items()
	return f, err
}
