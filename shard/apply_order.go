package shard

import (
	"encoding/binary"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
)

var (
	// errNoRevision rejects a command that was built before the shard became ordered: a write without a revision, or a
	// KindCompact.
	errNoRevision = fmt.Errorf("%w: the shard takes its revisions from the oracle", raft.ErrNotApplied)
	// errStaleRevision rejects a command whose revision is not above the shard's.
	errStaleRevision = fmt.Errorf("%w: its revision is too old", raft.ErrNotApplied)
	// errLocked rejects a command that conflicts with the locks of a cross-shard transaction.
	errLocked = fmt.Errorf("%w: its keys are locked by an unresolved transaction", raft.ErrNotApplied)
	// errNotOwned rejects a command for another shard's keys or lease.
	errNotOwned = fmt.Errorf("%w: the shard does not own its keys or lease", raft.ErrNotApplied)
)

// revisionCount returns how many revisions a command needs on an ordered shard.
func revisionCount(k Kind, payload []byte) (int, error) {
	if k == kindLeaseExpire || k == kindLeaseEnd || k == kindLeaseDrop {
		n := 0
		err := eachLeaseRef(payload, func(leaseRef) error {
			n++
			return nil
		})
		return n, err
	}
	if needsAuthBarrier(k) || k == kindAuthorized || k == kindPrepare || k == kindDecide || k == KindFreeze || k == kindLeaseUnregister {
		return 1, nil
	}
	return 0, nil
}

// checkRevision rejects a command of an ordered shard whose revision is missing or stale. reached is the command's last
// revision, or 0 if it needs none.
func (r *dataRun) checkRevision(c raft.Command) (reached int64, rejected, failed error) {
	if !r.descriptor.Ordered {
		return 0, nil, nil
	}
	n, err := revisionCount(Kind(c.Kind), c.Payload)
	switch {
	case err != nil:
		return 0, nil, err
	case Kind(c.Kind) == KindCompact:
		return 0, errNoRevision, nil
	case n == 0:
		return 0, nil, nil
	case c.Revision == 0:
		return 0, errNoRevision, nil
	case c.Revision <= r.w.Rev():
		return 0, errStaleRevision, nil
	}
	return c.Revision + int64(n) - 1, nil, nil
}

// owns reports whether the shard owns all keys of the spans.
func (r *dataRun) owns(spans []keys.Span) bool {
	if r.all {
		return true
	}
	positions := &r.d.scratch.positions
	for _, s := range spans {
		keys.FillPositions(positions, s)
		if !r.descriptor.Owned.Covers(*positions) {
			return false
		}
	}
	return true
}

// ownsLease reports whether this is the lease's owning shard.
func (r *dataRun) ownsLease(id int64) bool {
	return r.all || r.descriptor.Owned.Covers(keys.LeasePositions(id))
}

// takeFirstDescriptor sets the shard's descriptor, unless it has one.
func (r *dataRun) takeFirstDescriptor(payload []byte) error {
	s, err := decodeDescriptor(payload)
	if err != nil || r.descriptor.HasDescriptor() {
		return err
	}
	return r.storeDescriptor(s)
}

// order switches the shard to revisions from the oracle.
func (r *dataRun) order() (Past, error) {
	past := Past{Rev: r.w.Rev(), Compacted: r.w.Compacted()}
	s := r.descriptor
	if s.Ordered || !s.HasDescriptor() {
		return past, nil
	}
	s.Ordered = true
	return past, r.storeDescriptor(s)
}

func (r *dataRun) storeDescriptor(s Descriptor) error {
	if err := r.batch.Set(descriptorKey(r.d.prefix), appendDescriptor(nil, s), nil); err != nil {
		return fmt.Errorf("write descriptor: %w", err)
	}
	r.setDescriptor(s)
	r.descriptorChanged = true
	return nil
}

// setDescriptor sets the run's descriptor. A shard without a descriptor owns all keys, because old single-shard releases
// logged writes before any descriptor. Current leaders accept no writes until the shard has one.
func (r *dataRun) setDescriptor(s Descriptor) {
	r.descriptor = s
	r.all = !s.HasDescriptor() || len(s.Owned) == 1 && s.Owned[0].Equal(keys.Span{})
}

var errBadCompaction = errors.New("malformed compaction")

// compactPhysically compacts the shard to the cluster's compaction revision.
func (r *dataRun) compactPhysically(payload []byte) error {
	rev, n := binary.Varint(payload)
	if n <= 0 {
		return errBadCompaction
	}
	if n != len(payload) {
		return fmt.Errorf("compaction of %d bytes: %w", len(payload), keys.ErrNewer)
	}
	if rev <= r.w.Compacted() {
		return nil
	}
	r.w.Reach(rev)
	if !r.descriptor.HasDescriptor() {
		// Only a restore compacts a shard that has no descriptor yet. Record that the history before rev was not restored.
		r.w.MarkLost(rev)
	}
	if err := r.w.Compact(rev); err != nil {
		return err
	}
	r.compacted = true
	return nil
}

// touches returns a request's read set and write set. known is false if only apply can determine its keys.
func touches(request any) (reads, writes []keys.Span, known bool) {
	return appendTouches(nil, nil, request)
}

// appendTouches appends a request's read set and write set to reusable slices. known is false if only apply can determine them.
func appendTouches(reads, writes []keys.Span, request any) (_, _ []keys.Span, known bool) {
	switch req := request.(type) {
	case *pb.PutRequest:
		writes = append(writes, keys.Point(req.Key))
	case *pb.DeleteRangeRequest:
		writes = append(writes, keys.FromRange(req.Key, req.RangeEnd))
	case *pb.TxnRequest:
		mvcc.EachSpan(req, func(s keys.Span, write bool) bool {
			if write {
				writes = append(writes, s)
			} else {
				reads = append(reads, s)
			}
			return true
		})
	case *lockcmd.Command:
		reads, writes = req.AppendSpans(reads, writes)
	default:
		return reads, writes, false
	}
	return reads, writes, true
}
