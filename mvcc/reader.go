package mvcc

import (
	"bytes"
	"cmp"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"github.com/tidwall/btree"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// reader serves reads from the key tree and the creation index: a View's published copies, or a Writer's mutable ones.
// It is not safe for concurrent use.
type reader struct {
	db     *pebble.DB
	layout layout
	cur    *tree
	// journal is the published state's journal. In a Writer it lacks the current batch.
	journal *journal
	// creations is nil unless the creation index is complete.
	creations *tree
	// rev is the newest visible revision, and compact the compaction revision.
	rev, compact int64
	// floor is the revision below which reads fail with ErrCompacted. It exceeds compact if the caller knows of a
	// compaction that this store has not applied yet.
	floor int64
	// top is the lowest revision that the in-memory trees can serve: they contain no change above it.
	top int64
	// st is the published state that a View reads. It is nil in a Writer.
	st *state
	// pending holds the current batch's changes. It is nil in a View.
	pending *pending
	// unstored has the values that are neither in their items nor in Pebble, such as the long ones of the current batch.
	unstored map[*item][]byte
	// childrenOf is the directory given to View.OnlyLeasedChildren, or nil.
	childrenOf []byte
	// valuePrefix is the prefix given to View.OnlyLeasedValues, or nil.
	valuePrefix []byte
	// counters are the store's statistics, which all readers share.
	counters *counters
	// visited counts scanned versions, and turn is the running scan's slot in the CPU budget.
	visited int
	turn    budget.Grant

	// Scratch space that saves allocations: the result of a single-key lookup, a search key for the trees, the path of
	// the last search in cur (the next is often for the same key), and a storage key.
	one   [1]*item
	probe probe
	hint  btree.PathHint
	buf   []byte
}

// get returns the current version of key, or nil.
func (r *reader) get(key []byte) *item {
	it, _ := r.cur.GetHint(r.probe.of(key), &r.hint)
	return it
}

// rank returns the number of current keys below key, by binary search. low is a known lower bound of the result.
func (r *reader) rank(key []byte, low int) int {
	high := r.cur.Len()
	for low < high {
		mid := int(uint(low+high) >> 1)
		if it, _ := r.cur.GetAt(mid); bytes.Compare(it.key(), key) < 0 {
			low = mid + 1
		} else {
			high = mid
		}
	}
	return low
}

// maxWalked is the number of keys up to which visiting them is cheaper than the two searches of rank.
const maxWalked = 16

// count returns the number of current keys in span.
func (r *reader) count(span keys.Span) int {
	// Most spans, such as lock queues, have few keys.
	n := 0
	r.ascend(span, func(*item) bool {
		n++
		return n < maxWalked
	})
	if n < maxWalked {
		return n
	}
	low := 0
	if len(span.Start) > 0 {
		low = r.rank(span.Start, 0)
	}
	if span.Unbounded() {
		return r.cur.Len() - low
	}
	return r.rank(span.End, low) - low
}

// ascend calls fn for the current versions in span, in key order, until fn
// returns false.
func (r *reader) ascend(span keys.Span, fn func(*item) bool) {
	if span.Empty() {
		return
	}
	r.cur.Ascend(r.probe.of(span.Start), func(it *item) bool {
		return (span.Unbounded() || bytes.Compare(it.key(), span.End) < 0) && fn(it)
	})
}

// kv converts a version to a KeyValue, loading its value if necessary.
func (r *reader) kv(it *item) (*mvccpb.KeyValue, error) {
	kv := &mvccpb.KeyValue{}
	it.fill(kv)
	var err error
	kv.Value, err = r.value(it)
	return kv, err
}

// at returns the revision at which req reads, and whether that is too old for the trees to serve.
func (r *reader) at(req *pb.RangeRequest) (rev int64, past bool) {
	rev = req.Revision
	if rev <= 0 {
		rev = r.rev
	}
	return rev, rev < r.top
}

// checkRev returns ErrFutureRev or ErrCompacted if rev cannot be read.
func (r *reader) checkRev(rev int64) error {
	switch {
	case rev > r.rev:
		return ErrFutureRev
	case rev > 0 && rev < r.floor:
		return ErrCompacted
	}
	return nil
}

// rangeLimit returns how many versions to collect in key order before sorting: the limit plus one, to detect More, or 0
// for all. As in etcd, a request with a sort target but no sort order is truncated before it is sorted.
func rangeLimit(req *pb.RangeRequest) int {
	if req.Limit <= 0 || req.Limit >= math.MaxInt32 || !InKeyOrder(req) {
		return 0
	}
	return int(req.Limit) + 1
}

// InKeyOrder reports whether a request's limit selects the first keys of its range in ascending key order.
func InKeyOrder(req *pb.RangeRequest) bool {
	return !hasFilters(req) && (req.SortOrder == pb.RangeRequest_NONE ||
		req.SortTarget == pb.RangeRequest_KEY && req.SortOrder == pb.RangeRequest_ASCEND)
}

func hasFilters(req *pb.RangeRequest) bool {
	return req.MinModRevision != 0 || req.MaxModRevision != 0 || req.MinCreateRevision != 0 || req.MaxCreateRevision != 0
}

// filtered reports whether the request's revision filters exclude a version.
func filtered(req *pb.RangeRequest, it *item) bool {
	return req.MinModRevision != 0 && it.mod < req.MinModRevision ||
		req.MaxModRevision != 0 && it.mod > req.MaxModRevision ||
		req.MinCreateRevision != 0 && it.create < req.MinCreateRevision ||
		req.MaxCreateRevision != 0 && it.create > req.MaxCreateRevision
}

// keyCompare returns the ascending comparison for a sort target, or nil for KEY and VALUE.
func keyCompare(target pb.RangeRequest_SortTarget) func(a, b *item) int {
	switch target {
	case pb.RangeRequest_VERSION:
		return func(a, b *item) int { return cmp.Compare(a.version, b.version) }
	case pb.RangeRequest_CREATE:
		return func(a, b *item) int { return cmp.Compare(a.create, b.create) }
	case pb.RangeRequest_MOD:
		return func(a, b *item) int { return cmp.Compare(a.mod, b.mod) }
	case pb.RangeRequest_KEY, pb.RangeRequest_VALUE:
	}
	return nil
}
