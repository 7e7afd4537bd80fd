package mvcc

import (
	"bytes"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// ownPuts estimates how much a transaction's own puts add to the responses of its ranges. It ignores the branches and
// order of the operations, so that each range takes logarithmic time.
type ownPuts struct {
	txn *pb.TxnRequest
	// puts is sorted by key. sums[i] is the total response size of puts[:i]. Both are built on first use.
	puts    []*pb.PutRequest
	sums    []putSize
	largest putSize
}

// putSize is the bytes that newly put keys add to a range response: bare for a keys-only range, and whole with their values.
type putSize struct{ bare, whole int64 }

func (o *ownPuts) index() {
	EachPut(o.txn, func(put *pb.PutRequest) { o.puts = append(o.puts, put) })
	slices.SortFunc(o.puts, func(a, b *pb.PutRequest) int { return bytes.Compare(a.GetKey(), b.GetKey()) })
	o.sums = make([]putSize, len(o.puts)+1)
	for i, put := range o.puts {
		bare := int64(len(put.GetKey())) + kvOverhead
		whole := bare + int64(len(put.GetValue()))
		o.sums[i+1] = putSize{o.sums[i].bare + bare, o.sums[i].whole + whole}
		o.largest = putSize{max(o.largest.bare, bare), max(o.largest.whole, whole)}
	}
}

// rank returns the number of puts below key.
func (o *ownPuts) rank(key []byte) int {
	i, _ := slices.BinarySearchFunc(o.puts, key, func(put *pb.PutRequest, key []byte) int { return bytes.Compare(put.GetKey(), key) })
	return i
}

// within returns the indexes of the first put in span and of the first one after it.
func (o *ownPuts) within(span keys.Span) (from, to int) {
	if span.Empty() {
		return 0, 0
	}
	if o.sums == nil {
		o.index()
	}
	if span.Unbounded() {
		return o.rank(span.Start), len(o.puts)
	}
	return o.rank(span.Start), o.rank(span.End)
}

// responseSize returns an upper bound on the bytes that the puts add to the response of a range.
func (o *ownPuts) responseSize(req *pb.RangeRequest) int64 {
	span := keys.FromRange(req.Key, req.RangeEnd)
	if req.CountOnly || span.Empty() {
		return 0
	}
	from, to := o.within(span)
	size, largest := o.sums[to].whole-o.sums[from].whole, o.largest.whole
	if req.SortTarget == pb.RangeRequest_VALUE {
		return size
	}
	if req.KeysOnly {
		size, largest = o.sums[to].bare-o.sums[from].bare, o.largest.bare
	}
	if req.Limit > 0 && req.Limit < int64(to-from) {
		size = min(size, req.Limit*largest)
	}
	return size
}
