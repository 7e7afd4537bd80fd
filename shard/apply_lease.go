package shard

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/mvcc"
)

// leaseRef identifies one grant of a lease, so that a late command cannot affect a later grant of the same ID. Only
// checkpoints use remaining.
type leaseRef struct {
	id          int64
	incarnation uint64
	remaining   time.Duration
}

var errBadLeaseRef = errors.New("malformed lease reference")

// appendLeaseRef encodes a lease's ID, incarnation and remaining TTL as varints.
func appendLeaseRef(dst []byte, r leaseRef) []byte {
	dst = binary.AppendVarint(dst, r.id)
	dst = binary.AppendUvarint(dst, r.incarnation)
	return binary.AppendVarint(dst, int64(r.remaining))
}

// eachLeaseRef decodes a command's list of leases, as written by appendLeaseRef, and calls fn for each.
func eachLeaseRef(payload []byte, fn func(leaseRef) error) error {
	for len(payload) > 0 {
		id, n := binary.Varint(payload)
		if n <= 0 {
			return errBadLeaseRef
		}
		payload = payload[n:]
		incarnation, n := binary.Uvarint(payload)
		if n <= 0 {
			return errBadLeaseRef
		}
		payload = payload[n:]
		remaining, n := binary.Varint(payload)
		if n <= 0 {
			return errBadLeaseRef
		}
		payload = payload[n:]
		if err := fn(leaseRef{id, incarnation, time.Duration(remaining)}); err != nil {
			return err
		}
	}
	return nil
}

func (r *dataRun) grant(req *pb.LeaseGrantRequest, _ mvcc.Opts) (*pb.LeaseGrantResponse, error) {
	rec, err := r.createLease(req.ID, req.TTL)
	if err != nil {
		return nil, err
	}
	return &pb.LeaseGrantResponse{Header: r.header(), ID: rec.ID, TTL: rec.TTL}, nil
}

func (r *dataRun) createLease(id, ttl int64) (lease.Record, error) {
	if !r.ownsLease(id) {
		return lease.Record{}, errNotOwned
	}
	rec, err := r.d.leases.Grant(r.batch, id, ttl)
	if err == nil {
		r.granted = append(r.granted, rec)
	}
	return rec, err
}

// grantApart grants all leases or none, and returns the first lease's response. It skips an incarnation first, because consecutive
// incarnations identify a lease and its lock-delay lease, and the previous grant must not look like part of a pair.
func (r *dataRun) grantApart(req *lockcmd.Grants, o mvcc.Opts) (*pb.LeaseGrantResponse, error) {
	leases := req.GetLeases()
	for i, l := range leases {
		rec, exists := r.d.leases.Get(l.GetId())
		switch {
		case !r.ownsLease(l.GetId()):
			return nil, errNotOwned
		case rec.Ending:
			return nil, lease.ErrEnding
		case exists, slices.ContainsFunc(leases[:i], func(earlier *lockcmd.Lease) bool { return earlier.GetId() == l.GetId() }):
			return nil, lease.ErrExists
		}
	}
	if err := r.d.leases.SkipIncarnation(r.batch); err != nil {
		return nil, err
	}
	resp := &pb.LeaseGrantResponse{Header: r.header()}
	for i, l := range leases {
		granted, err := r.grant(&pb.LeaseGrantRequest{ID: l.GetId(), TTL: l.GetTtl()}, o)
		if err != nil {
			return nil, err
		}
		if i == 0 {
			resp = granted
		}
	}
	return resp, nil
}

// Revoked is the result of a revocation.
type Revoked struct {
	*pb.LeaseRevokeResponse
	// Ending is set if other shards have yet to delete the lease's keys. The header then has the revision at which the
	// lease was marked as ending.
	Ending bool
	// Elsewhere is set if nothing was changed, because other shards may have keys of the lease.
	Elsewhere bool
}

// revokeHere revokes a lease that has no keys on other shards.
func (r *dataRun) revokeHere(req *pb.LeaseRevokeRequest, o mvcc.Opts) (resp Revoked, err error) {
	if len(r.d.leases.Registered(req.ID)) > 0 {
		return Revoked{Elsewhere: true}, nil
	}
	return r.revoke(req, o)
}

func (r *dataRun) revoke(req *pb.LeaseRevokeRequest, o mvcc.Opts) (resp Revoked, err error) {
	if !r.ownsLease(req.ID) {
		return resp, errNotOwned
	}
	rec, ok := r.d.leases.Get(req.ID)
	switch {
	case !ok:
		return resp, lease.ErrNotFound
	case rec.Ending:
		return resp, lease.ErrEnding
	case r.leaseLocked(req.ID):
		return resp, errLocked
	}
	resp.Ending = len(r.d.leases.Registered(req.ID)) > 0
	if err := r.end(req.ID, o.Revision); err != nil {
		return resp, err
	}
	resp.LeaseRevokeResponse = &pb.LeaseRevokeResponse{Header: r.header()}
	// Report the command's revision even if it deleted no key.
	resp.Header.Revision = max(resp.Header.Revision, o.Revision)
	return resp, nil
}

// end deletes a lease and its local keys at revision rev, or at the shard's next revision if rev is 0. If other shards
// are registered, the record stays as ending until the finalizer has deleted their keys too.
func (r *dataRun) end(id, rev int64) error {
	if len(r.d.leases.Registered(id)) > 0 {
		return r.beginEnd(id, rev)
	}
	keys, err := r.d.leases.Revoke(r.batch, id)
	if err != nil {
		return err
	}
	r.ended = append(r.ended, id)
	return r.deleteKeys(id, rev, keys)
}

// beginEnd marks a lease as ending and deletes its local keys.
func (r *dataRun) beginEnd(id, rev int64) error {
	if err := r.d.leases.SetEnding(r.batch, id, false); err != nil {
		return err
	}
	r.ending = append(r.ending, id)
	return r.deleteKeys(id, rev, r.d.leases.Keys(id))
}

func (r *dataRun) deleteKeys(id, rev int64, keys [][]byte) error {
	if len(keys) == 0 {
		return nil
	}
	if _, _, err := r.w.DeleteKeys(keys, mvcc.Opts{Revision: rev}); err != nil {
		return fmt.Errorf("delete keys of lease %d: %w", id, err)
	}
	return nil
}

// current reports whether ref names the lease's current incarnation, and the lease is not ending.
func (r *dataRun) current(ref leaseRef) bool {
	rec, ok := r.d.leases.OfGrant(lease.Ref{ID: ref.id, Incarnation: ref.incarnation})
	return ok && !rec.Ending
}

// expire ends expired leases, each at its own revision, and returns their IDs. It skips locked leases. If atomic is
// set, a lease with registered shards is only marked as ending, and a cross-shard transaction deletes its keys later.
func (r *dataRun) expire(c raft.Command, atomic bool) ([]int64, error) {
	var ended []int64
	err := eachRefWithRevision(c, func(ref leaseRef, rev int64) error {
		if !r.current(ref) || r.leaseLocked(ref.id) {
			return nil
		}
		ended = append(ended, ref.id)
		r.expired++
		if atomic && len(r.d.leases.Registered(ref.id)) > 0 {
			r.ending = append(r.ending, ref.id)
			return r.d.leases.SetEnding(r.batch, ref.id, true)
		}
		r.observeExpiredKeys(ref.id, cmp.Or(rev, r.w.Rev()+1))
		return r.end(ref.id, rev)
	})
	return ended, err
}

// eachRefWithRevision calls fn for each lease of a command, with consecutive revisions starting at the command's. All
// revisions are 0 if the shard is not ordered.
func eachRefWithRevision(c raft.Command, fn func(ref leaseRef, rev int64) error) error {
	next := c.Revision
	return eachLeaseRef(c.Payload, func(ref leaseRef) error {
		rev := next
		if rev != 0 {
			next++
		}
		return fn(ref, rev)
	})
}

func (r *dataRun) checkpoint(payload []byte) error {
	return eachLeaseRef(payload, func(ref leaseRef) error {
		if !r.current(ref) {
			return nil
		}
		return r.d.leases.SetCheckpoint(r.batch, ref.id, ref.remaining)
	})
}

func (r *dataRun) clearCheckpoint(payload []byte) error {
	return eachLeaseRef(payload, func(ref leaseRef) error {
		if !r.current(ref) {
			return lease.ErrNotFound
		}
		return r.d.leases.ClearCheckpoint(r.batch, ref.id)
	})
}
