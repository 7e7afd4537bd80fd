package shard

import (
	"encoding/binary"
	"errors"

	"github.com/latchkey-db/latchkey/lease"
)

// release deletes unused shadows, and returns the leases that now have neither keys nor a shadow on this shard.
func (r *dataRun) release(payload []byte) (released []lease.Ref, err error) {
	err = eachLeaseRef(payload, func(l leaseRef) error {
		if r.d.transactions.LocksLease(l.id) {
			return nil
		}
		ref := lease.Ref{ID: l.id, Incarnation: l.incarnation}
		ok, err := r.d.leases.Release(r.batch, ref)
		if ok {
			released = append(released, ref)
		}
		return err
	})
	return released, err
}

// encodeUnregister returns the payload of kindLeaseUnregister: the number of shards, the shard and its successors, and the leases.
func encodeUnregister(shardID uint64, successors []uint64, refs []lease.Ref) []byte {
	payload := binary.AppendUvarint(binary.AppendUvarint(nil, uint64(1+len(successors))), shardID)
	for _, id := range successors {
		payload = binary.AppendUvarint(payload, id)
	}
	return append(payload, appendRefs(refs)...)
}

var errBadUnregister = errors.New("malformed unregistration")

// unregister removes a shard's registration from the listed leases, or moves it to the shard's successors after a
// reshard. It skips leases whose end has begun.
func (r *dataRun) unregister(payload []byte) error {
	count, n := binary.Uvarint(payload)
	if n <= 0 || count == 0 || count > uint64(len(payload)) {
		return errBadUnregister
	}
	shards := make([]uint64, count)
	for i := range shards {
		payload = payload[n:]
		shards[i], n = binary.Uvarint(payload)
		if n <= 0 {
			return errBadUnregister
		}
	}
	return eachLeaseRef(payload[n:], func(ref leaseRef) error {
		if !r.current(ref) || r.d.transactions.Ends(ref.id) {
			return nil
		}
		return r.d.leases.Unregister(r.batch, ref.id, shards[0], shards[1:])
	})
}
