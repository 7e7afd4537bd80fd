package shard

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

// verdict is the owning shard's response to a lease registration.
type verdict struct {
	id int64
	// incarnation identifies the lease's grant. It is 0 if the lease was not found.
	incarnation uint64
}

// errNoVerdict rejects a command that uses a foreign lease with neither a shadow nor a verdict.
var errNoVerdict = fmt.Errorf("%w: it uses a lease that the shard does not know", raft.ErrNotApplied)

// unknownLeaseError rejects a command whose executed branch uses a lease that the owning shard did not find.
type unknownLeaseError struct{ id int64 }

func (e unknownLeaseError) Error() string {
	return fmt.Sprintf("%v: lease %d not found on its owning shard", raft.ErrNotApplied, e.id)
}

func (unknownLeaseError) Unwrap() error { return raft.ErrNotApplied }

var errBadVerdicts = errors.New("malformed verdicts")

// appendVerdicts encodes the header of a kindAttached command. The inner command's kind and payload follow it.
func appendVerdicts(dst []byte, verdicts []verdict) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(verdicts)))
	for _, v := range verdicts {
		dst = binary.AppendVarint(dst, v.id)
		dst = binary.AppendUvarint(dst, v.incarnation)
	}
	return dst
}

// cutVerdicts decodes the output of appendVerdicts, and returns the remaining bytes.
func cutVerdicts(src []byte) (verdicts []verdict, rest []byte, err error) {
	count, n := binary.Uvarint(src)
	if n <= 0 || count > uint64(len(src)) {
		return nil, nil, errBadVerdicts
	}
	src = src[n:]
	for range count {
		var v verdict
		v.id, n = binary.Varint(src)
		if n <= 0 {
			return nil, nil, errBadVerdicts
		}
		src = src[n:]
		v.incarnation, n = binary.Uvarint(src)
		if n <= 0 {
			return nil, nil, errBadVerdicts
		}
		src = src[n:]
		verdicts = append(verdicts, v)
	}
	return verdicts, src, nil
}

// attached applies a command that carries verdicts for foreign leases.
func (r *dataRun) attached(c raft.Command, want bool) (result any, rejected, failed error) {
	verdicts, rest, err := cutVerdicts(c.Payload)
	if err != nil {
		return nil, nil, err
	}
	if len(rest) == 0 {
		return nil, nil, errBadVerdicts
	}
	if k := Kind(rest[0]); k != KindPut && k != KindTxn && k != KindLock {
		return nil, nil, fmt.Errorf("verdicts for a command of kind %d: %w", rest[0], keys.ErrNewer)
	}
	r.verdicts = verdicts
	c.Kind, c.Payload = raft.Kind(rest[0]), rest[1:]
	return r.command(c, want)
}

// runLeases adapts the lease table for mvcc.Writer, which looks up only the leases of a command's executed branch.
type runLeases struct{ r *dataRun }

// Exists reports whether keys may be attached to a lease, according to the lease table or the command's verdicts.
func (l runLeases) Exists(id int64) bool {
	r := l.r
	switch {
	case r.d.transactions.Ends(id) || r.d.intact(id):
		r.leaseErr = errLocked // the lease is ending, but is not reported as missing until its keys are deleted
		return false
	case r.d.leases.Exists(id):
		return true
	case r.ownsLease(id):
		return false
	}
	for _, v := range r.verdicts {
		switch {
		case v.id != id:
		case v.incarnation == 0:
			r.leaseErr = unknownLeaseError{id}
			return false
		default:
			return r.d.leases.MayMakeShadow(lease.Ref{ID: id, Incarnation: v.incarnation})
		}
	}
	r.leaseErr = errNoVerdict
	return false
}

// Attach attaches key to a lease for which Exists was true. It creates a foreign lease's shadow if necessary.
func (l runLeases) Attach(id int64, key []byte) {
	r := l.r
	if r.stage.GetPhase() == reshardcmd.Stage_PHASE_FILLING {
		r.d.leases.AttachCopied(id, key)
		return
	}
	if !r.d.leases.Holds(id) {
		for _, v := range r.verdicts {
			if v.id == id {
				r.failed = errors.Join(r.failed, r.d.leases.MakeShadow(r.batch, lease.Ref{ID: id, Incarnation: v.incarnation}))
			}
		}
	}
	if r.failed == nil {
		r.d.leases.Attach(id, key)
	}
}

// Detach detaches key from a lease.
func (l runLeases) Detach(id int64, key []byte) {
	l.r.d.leases.Detach(id, key)
	l.r.observeDetach(id, key)
}

// register records that another shard may have keys of a lease, and returns the lease's incarnation.
func (r *dataRun) register(payload []byte) (uint64, error) {
	id, n := binary.Varint(payload)
	if n <= 0 {
		return 0, errBadLeaseRef
	}
	shardID, m := binary.Uvarint(payload[n:])
	if m <= 0 {
		return 0, errBadLeaseRef
	}
	if n+m != len(payload) {
		return 0, fmt.Errorf("registration of %d bytes: %w", len(payload), keys.ErrNewer)
	}
	switch {
	case !r.ownsLease(id):
		return 0, errNotOwned
	case r.d.transactions.Ends(id) || r.d.intact(id):
		return 0, errLocked
	}
	return r.d.leases.Register(r.batch, id, shardID)
}

// drop deletes the local keys of ending foreign leases, at one revision per lease. It returns how many leases it
// skipped because a transaction has locked them or their keys.
func (r *dataRun) drop(c raft.Command) (left int, err error) {
	err = eachRefWithRevision(c, func(ref leaseRef, rev int64) error {
		if r.leaseLocked(ref.id) {
			left++
			return nil
		}
		keys, err := r.d.leases.Drop(r.batch, lease.Ref{ID: ref.id, Incarnation: ref.incarnation})
		if err != nil {
			return err
		}
		return r.deleteKeys(ref.id, rev, keys)
	})
	return left, err
}

// forget deletes the records of ending leases whose keys all shards have deleted.
func (r *dataRun) forget(payload []byte) error {
	return eachLeaseRef(payload, func(ref leaseRef) error {
		return r.forgetLease(lease.Ref{ID: ref.id, Incarnation: ref.incarnation})
	})
}

// dropTombstones deletes the tombstones of the listed leases.
func (r *dataRun) dropTombstones(payload []byte) error {
	return eachLeaseRef(payload, func(ref leaseRef) error {
		return r.d.leases.DropTombstone(r.batch, lease.Ref{ID: ref.id, Incarnation: ref.incarnation})
	})
}

// Begin deletes all lease tombstones at the start of a term, because verdicts of earlier terms can no longer apply.
func (r *dataRun) Begin() error { return r.d.leases.DropTombstones(r.batch) }
