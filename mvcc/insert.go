package mvcc

import (
	"bytes"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/invariant"
)

// PlaceByKey is the lowest place (sub-revision) of changes that are ordered by key across shards, such as the deletions
// of a lease's keys. Each store numbers them consecutively from here. They follow all other changes of their revision.
const PlaceByKey uint32 = 1 << 31

// Before reports whether one change precedes another of the same revision, given their sub-revisions and keys.
func Before(place uint32, key []byte, other uint32, otherKey []byte) bool {
	if place >= PlaceByKey && other >= PlaceByKey {
		return bytes.Compare(key, otherKey) < 0
	}
	return place < other
}

// OrderedOp is a write of a cross-shard transaction, with its position among the transaction's changes on all shards.
type OrderedOp struct {
	// SubRevision is the sub-revision of the operation's first change. Further changes follow it in key order.
	SubRevision uint32
	// Op is a put or a deletion.
	Op *pb.RequestOp
}

// Insert commits a cross-shard transaction: it applies ops at rev and releases the key lock. rev must be above the
// lock's bound, but may be below the store's revision, because the lock has kept readers from seeing these keys at rev.
// The caller must have validated ops while the keys were locked.
func (w *Writer) Insert(id string, rev int64, ops []OrderedOp) error {
	h, ok := w.s.keyLocks.byID.Get(id)
	if !ok || rev <= h.bound {
		invariant.Violated("insertion at %d of a transaction that does not hold keys below", rev)
	}
	if err := w.insert(rev, ops); err != nil {
		return err
	}
	w.Release(id)
	return nil
}

// InsertWithoutKeyLock is Insert for a transaction without a key lock in this store. rev must be above the store's revision,
// and the caller must have checked that ops conflict with no key lock.
func (w *Writer) InsertWithoutKeyLock(rev int64, ops []OrderedOp) error {
	if rev <= w.rev {
		invariant.Violated("insertion at %d of a transaction that holds nothing, at revision %d", rev, w.rev)
	}
	return w.insert(rev, ops)
}

func (w *Writer) insert(rev int64, ops []OrderedOp) error {
	w.commandRev, w.revAssigned, w.hasDeleted, w.shortLived = rev, false, false, false
	w.pending.base = min(w.pending.base, rev-1)
	for _, p := range ops {
		w.sub = p.SubRevision
		var err error
		switch op := p.Op.GetRequest().(type) {
		case *pb.RequestOp_RequestPut:
			err = w.put(op.RequestPut, nil)
		case *pb.RequestOp_RequestDeleteRange:
			err = w.deleteRange(op.RequestDeleteRange, nil)
		default:
			err = ErrEmptyOp
		}
		if err != nil {
			return fmt.Errorf("insert at %d: %w", rev, err)
		}
	}
	w.Reach(rev)
	return nil
}
