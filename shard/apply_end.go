package shard

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// A lease with keys on several shards ends atomically, in one cross-shard transaction. Each participant locks the
// lease's local keys and blocks new attachments, so the commit deletes exactly the locked keys. A revocation is just
// that transaction. An expiry first marks the lease as ending in the owning shard's log, which is final: that shard's
// leader has seen every acknowledged renewal before it proposes the entry, and acknowledges none afterwards.

// prepareEnd sets the write set of a Prepare that ends a lease to the lease's local keys. It rejects the Prepare if the
// lease is gone, is locked or is being ended otherwise, or if the transaction omits a registered shard.
func (r *dataRun) prepareEnd(p *commit.Prepare) error {
	ref := p.End.Lease
	if p.End.IsZero() {
		return nil
	}
	if r.ownsLease(ref.ID) {
		switch rec, ok := r.d.leases.OfGrant(ref); {
		case !ok || rec.Ending && !rec.Intact:
			return lease.ErrNotFound
		case rec.Ending && !p.End.Decided:
			return lease.ErrEnding
		case slices.ContainsFunc(r.d.leases.Registered(ref.ID), func(id uint64) bool { return !slices.Contains(p.End.Shards, id) }):
			return ErrAborted
		}
	}
	if r.d.transactions.LocksLease(ref.ID) {
		return errLocked
	}
	p.Writes = keys.NewSet(points(r.d.leases.KeysOf(ref))...)
	return nil
}

// deletions returns the operations that delete keys, in order.
func deletions(of [][]byte) []mvcc.OrderedOp {
	ops := make([]mvcc.OrderedOp, len(of))
	for i, key := range of {
		ops[i] = mvcc.OrderedOp{
			SubRevision: mvcc.PlaceByKey + uint32(i),
			Op: &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{
				RequestDeleteRange: &pb.DeleteRangeRequest{Key: key},
			}},
		}
	}
	return ops
}

// endHere ends a lease whose local keys have been deleted. The owning shard keeps the record until the other shards
// have deleted their keys, so that the ID cannot be granted again before then.
func (r *dataRun) endHere(ref lease.Ref) error {
	if !r.ownsLease(ref.ID) {
		_, err := r.d.leases.Drop(r.batch, ref)
		return err
	}
	if _, ok := r.d.leases.OfGrant(ref); !ok {
		return nil
	}
	if err := r.d.leases.SetEnding(r.batch, ref.ID, false); err != nil {
		return err
	}
	r.ending = append(r.ending, ref.ID)
	return nil
}

// forgetLease deletes the record of an ending lease whose keys all shards have deleted.
func (r *dataRun) forgetLease(ref lease.Ref) error {
	rec, ok := r.d.leases.OfGrant(ref)
	if !ok || !rec.Ending {
		return nil
	}
	if _, err := r.d.leases.Revoke(r.batch, ref.ID); err != nil {
		return err
	}
	r.ended = append(r.ended, ref.ID)
	r.forgotten = true
	return nil
}

// leaseLocked reports whether a transaction has locked a lease or one of its keys, which keeps the lease from ending.
func (r *dataRun) leaseLocked(id int64) bool {
	if r.d.transactions.LocksLease(id) {
		return true
	}
	if !r.w.HasAnyKeyLock() {
		return false
	}
	return !r.d.leases.Every(id, func(key []byte) bool { return !r.w.Meets(nil, []keys.Span{keys.Point(key)}) })
}
