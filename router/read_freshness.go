package router

import (
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/mvcc"
)

// rangeFreshness returns the freshness for a range at rev, which is 0 for the newest revision.
func rangeFreshness(serializable bool, rev int64) freshness {
	return freshness{serializable: serializable, rev: rev, atLeast: rev}
}

// withFreshness calls read, which must serve q from a view of the given freshness, once or twice.
func (q readRequest) withFreshness(serializable bool, read func(freshness) error) error {
	if q.txn == nil {
		return read(rangeFreshness(serializable, q.keys.Revision))
	}
	// Only the compares tell which ranges run. The others may name any revision, so the first attempt waits for none.
	err := read(freshness{serializable: serializable})
	if serializable && errors.Is(err, mvcc.ErrFutureRev) {
		return read(freshness{serializable: true, atLeast: highestRevision(q.txn)})
	}
	return err
}

// highestRevision returns the highest revision that a range of a serializable transaction names, or 0. Such a
// transaction has no nested ones.
func highestRevision(txn *pb.TxnRequest) (rev int64) {
	for _, op := range slices.Concat(txn.Success, txn.Failure) {
		rev = max(rev, op.GetRequestRange().GetRevision())
	}
	return rev
}
