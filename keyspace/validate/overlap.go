package validate

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/pkg/v3/adt"
)

// checkOverlap rejects a transaction branch that puts a key twice, or both puts and deletes it. Deletions may overlap
// each other, and so may the two branches of a nested transaction. The check keeps two gaps of etcd's: an open-ended
// deletion (range_end "\x00") covers no key, and the puts of a nested transaction are not compared with the deletions
// of its later siblings.
func checkOverlap(branch []*pb.RequestOp) error {
	if writesAtMostOnce(branch) {
		return nil
	}
	_, err := collectWrites(branch)
	return err
}

// writesAtMostOnce reports whether a branch has at most one write and no nested transaction.
func writesAtMostOnce(branch []*pb.RequestOp) bool {
	n := 0
	for _, op := range branch {
		switch op.GetRequest().(type) {
		case *pb.RequestOp_RequestTxn:
			return false
		case *pb.RequestOp_RequestPut, *pb.RequestOp_RequestDeleteRange:
			n++
		}
	}
	return n <= 1
}

// writeSet has the keys that a branch may put or delete, including those of nested transactions.
type writeSet struct {
	puts map[string]struct{}
	dels adt.IntervalTree
}

func newWriteSet() *writeSet {
	return &writeSet{puts: make(map[string]struct{}), dels: adt.NewIntervalTree()}
}

// collectWrites returns a branch's write set, or ErrDuplicateKey. It adds the deletions first, then nested transactions
// and then the puts, regardless of their order in the branch.
func collectWrites(branch []*pb.RequestOp) (*writeSet, error) {
	w := newWriteSet()
	for _, op := range branch {
		if d := op.GetRequestDeleteRange(); d != nil {
			w.dels.Insert(intervalOf(d), nil)
		}
	}
	for _, op := range branch {
		t := op.GetRequestTxn()
		if t == nil {
			continue
		}
		nested, err := collectNested(t)
		if err != nil {
			return nil, err
		}
		for key := range nested.puts {
			if w.contains(key) {
				return nil, ErrDuplicateKey
			}
		}
		w.absorb(nested)
	}
	for _, op := range branch {
		p := op.GetRequestPut()
		if p == nil {
			continue
		}
		key := string(p.GetKey())
		if w.contains(key) {
			return nil, ErrDuplicateKey
		}
		w.puts[key] = struct{}{}
	}
	return w, nil
}

// collectNested returns the union of the write sets of a nested transaction's branches.
func collectNested(t *pb.TxnRequest) (*writeSet, error) {
	w, err := collectWrites(t.GetSuccess())
	if err != nil {
		return nil, err
	}
	other, err := collectWrites(t.GetFailure())
	if err != nil {
		return nil, err
	}
	w.absorb(other)
	return w, nil
}

// contains reports whether the set puts or deletes key.
func (w *writeSet) contains(key string) bool {
	if _, ok := w.puts[key]; ok {
		return true
	}
	return w.dels.Len() > 0 && w.dels.Intersects(adt.NewStringAffinePoint(key))
}

// absorb adds another set, which must not be used after. The smaller part goes
// into the larger one, so that deep nesting does not copy all keys at each level.
func (w *writeSet) absorb(other *writeSet) {
	if len(other.puts) > len(w.puts) {
		w.puts, other.puts = other.puts, w.puts
	}
	for key := range other.puts {
		w.puts[key] = struct{}{}
	}
	if other.dels.Len() > w.dels.Len() {
		w.dels, other.dels = other.dels, w.dels
	}
	if other.dels.Len() > 0 {
		w.dels.Union(other.dels, adt.NewStringAffineInterval("\x00", ""))
	}
}

// intervalOf returns a deletion's range for the overlap check. It takes range_end literally, so "\x00" covers no key.
func intervalOf(d *pb.DeleteRangeRequest) adt.Interval {
	if len(d.GetRangeEnd()) == 0 {
		return adt.NewStringAffinePoint(string(d.GetKey()))
	}
	return adt.NewStringAffineInterval(string(d.GetKey()), string(d.GetRangeEnd()))
}
