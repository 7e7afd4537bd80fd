package shard

import (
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

// leaseRef names one grant of a lease, and for aging what remains of it. A
// command that was made for an earlier grant of the id does nothing.
type leaseRef struct {
	id          int64
	incarnation uint64
	remaining   time.Duration
}

var errBadLeaseRef = errors.New("malformed lease reference")

// appendLeaseRef writes a reference: three varints.
func appendLeaseRef(dst []byte, r leaseRef) []byte {
	dst = binary.AppendVarint(dst, r.id)
	dst = binary.AppendUvarint(dst, r.incarnation)
	return binary.AppendVarint(dst, int64(r.remaining))
}

// eachLeaseRef calls fn for every reference of a payload.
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

// grantApart grants all leases or none, and responds for the first. It skips an incarnation before them, so that they
// can be paired only with each other (Data.delayLease).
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

// Revoked is the answer to a revocation.
type Revoked struct {
	*pb.LeaseRevokeResponse
	// Ending says that other shards have still to delete keys of the lease. The header has
	// the revision at which the end was decided.
	Ending bool
	// Elsewhere says that nothing was changed, as other shards may have keys of the lease.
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
	if err := r.end(req.ID, o.Number); err != nil {
		return resp, err
	}
	resp.LeaseRevokeResponse = &pb.LeaseRevokeResponse{Header: r.header()}
	// The number is the command's revision where it deleted no key, too.
	resp.Header.Revision = max(resp.Header.Revision, o.Number)
	return resp, nil
}

// end removes a lease and deletes its keys at one revision, which has the number
// given, if there is one. A lease that may have keys on other shards goes only when
// those have been deleted: until then it is ending, and the leader sees to it.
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

// beginEnd decides the end of a lease and deletes those of its keys that lie here.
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
	if _, _, err := r.w.DeleteKeys(keys, mvcc.Opts{Number: rev}); err != nil {
		return fmt.Errorf("delete keys of lease %d: %w", id, err)
	}
	return nil
}

// current reports whether the lease is still the grant that the command means.
func (r *dataRun) current(ref leaseRef) bool {
	rec, ok := r.d.leases.OfGrant(lease.Ref{ID: ref.id, Incarnation: ref.incarnation})
	return ok && !rec.Ending
}

// expire ends leases whose time has passed, each at a revision of its own, and
// returns those that it ended. What a transaction holds does not end now. Together says
// that those with keys on other shards are only marked.
func (r *dataRun) expire(c raft.Command, atomic bool) ([]int64, error) {
	var ended []int64
	err := eachRefWithRevision(c, func(ref leaseRef, rev int64) error {
		if !r.current(ref) || r.leaseLocked(ref.id) {
			return nil
		}
		ended = append(ended, ref.id)
		r.expired++
		r.observeExpiry(ref.id)
		if atomic && len(r.d.leases.Registered(ref.id)) > 0 {
			r.ending = append(r.ending, ref.id)
			return r.d.leases.SetEnding(r.batch, ref.id, true)
		}
		return r.end(ref.id, rev)
	})
	return ended, err
}

// eachRefWithRevision calls fn for every reference of a command with the number that is
// the reference's own, 0 where the shard counts by itself.
func eachRefWithRevision(c raft.Command, fn func(ref leaseRef, rev int64) error) error {
	next := c.Number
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
		return r.d.leases.SetAging(r.batch, ref.id, ref.remaining)
	})
}

func (r *dataRun) clearCheckpoint(payload []byte) error {
	return eachLeaseRef(payload, func(ref leaseRef) error {
		if !r.current(ref) {
			return lease.ErrNotFound
		}
		return r.d.leases.SetFresh(r.batch, ref.id)
	})
}
