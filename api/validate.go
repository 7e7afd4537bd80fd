package api

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/api/apierr"
)

// maxLeaseTTL is the longest time to live that etcd grants, in seconds.
const maxLeaseTTL = 9_000_000_000

// rules validates requests without reading any state. The order of the checks is part of the API, because a request
// with several faults gets the error of the first.
type rules struct {
	// maxTxnOps bounds a transaction's comparisons and each of its branches. A nested one may use what its parent leaves unused.
	maxTxnOps int
	// maxRequestBytes bounds the size that a write would have in etcd's log.
	maxRequestBytes int
	// envelope is the number of bytes that etcd's log entry adds to an anonymous request.
	envelope int
	// minLeaseTTL is the shortest time to live that is granted, in seconds.
	minLeaseTTL int64
}

// envelopeOf returns the encoded size of the header that etcd adds to an anonymous request. The size depends on
// the member, because the top 16 bits of the header's request ID come from the member ID.
func envelopeOf(member uint64) int {
	return proto.Size(&pb.InternalRaftRequest{Header: &pb.RequestHeader{ID: entryID(member)}})
}

func entryID(member uint64) uint64 { return member<<48 | 1<<47 }

// envelopeSize returns the number of bytes that etcd's log entry adds to a request of this user.
func (ru *rules) envelopeSize(id auth.Identity) int {
	if id.User == "" && id.Revision == 0 {
		return ru.envelope
	}
	// The sizes in bytes of the header's protobuf tag and, for a header without a user, of its length prefix.
	const tag, length = 2, 1
	header := ru.envelope - tag - length
	if id.User != "" {
		header += 1 + protowire.SizeBytes(len(id.User))
	}
	if id.Revision != 0 {
		header += 1 + protowire.SizeVarint(id.Revision)
	}
	return tag + protowire.SizeBytes(header)
}

// size rejects a request if its bytes, plus the header that etcd's log would add, exceed the request size limit.
func (ru *rules) size(id auth.Identity, bytes int) error {
	// Each kind of request has a field number below 16, so its tag is one byte.
	if ru.envelopeSize(id)+1+protowire.SizeBytes(bytes) > ru.maxRequestBytes {
		return apierr.ErrRequestTooLarge
	}
	return nil
}

// entrySize applies the request size limit to an InternalRaftRequest that has no header yet.
func (ru *rules) entrySize(id auth.Identity, r *pb.InternalRaftRequest) error {
	if ru.envelopeSize(id)+proto.Size(r) > ru.maxRequestBytes {
		return apierr.ErrRequestTooLarge
	}
	return nil
}

// txn validates a transaction, including nested ones.
func (ru *rules) txn(r *pb.TxnRequest) error {
	if err := checkTxn(r, ru.maxTxnOps); err != nil {
		return err
	}
	if err := checkOverlap(r.GetSuccess()); err != nil {
		return err
	}
	return checkOverlap(r.GetFailure())
}

// isReadOnly reports whether both branches of a transaction only read. Such a transaction needs no log entry and may
// have any size. As in etcd, a nested transaction counts as a write.
func isReadOnly(r *pb.TxnRequest) bool {
	return allRanges(r.GetSuccess()) && allRanges(r.GetFailure())
}

func allRanges(ops []*pb.RequestOp) bool {
	for _, op := range ops {
		if op.GetRequestRange() == nil {
			return false
		}
	}
	return true
}

func checkRange(r *pb.RangeRequest) error {
	if len(r.GetKey()) == 0 {
		return apierr.ErrEmptyKey
	}
	if _, ok := pb.RangeRequest_SortOrder_name[int32(r.GetSortOrder())]; !ok {
		return apierr.ErrInvalidSortOption
	}
	if _, ok := pb.RangeRequest_SortTarget_name[int32(r.GetSortTarget())]; !ok {
		return apierr.ErrInvalidSortOption
	}
	return nil
}

// checkRangeStream validates a streamed range. That is sent while it is read, so it allows no custom sort order or
// revision filter.
func checkRangeStream(r *pb.RangeRequest) error {
	if err := checkRange(r); err != nil {
		return err
	}
	ascendingKeys := r.GetSortOrder() == pb.RangeRequest_ASCEND && r.GetSortTarget() == pb.RangeRequest_KEY
	if r.GetSortOrder() != pb.RangeRequest_NONE && !ascendingKeys {
		return apierr.ErrStreamSort
	}
	if r.GetMinModRevision() != 0 || r.GetMaxModRevision() != 0 ||
		r.GetMinCreateRevision() != 0 || r.GetMaxCreateRevision() != 0 {
		return apierr.ErrStreamFilter
	}
	return nil
}

func checkPut(r *pb.PutRequest) error {
	switch {
	case len(r.GetKey()) == 0:
		return apierr.ErrEmptyKey
	case r.GetIgnoreValue() && len(r.GetValue()) != 0:
		return apierr.ErrValueProvided
	case r.GetIgnoreLease() && r.GetLease() != 0:
		return apierr.ErrLeaseProvided
	default:
		return nil
	}
}

func checkDeleteRange(r *pb.DeleteRangeRequest) error {
	if len(r.GetKey()) == 0 {
		return apierr.ErrEmptyKey
	}
	return nil
}

// checkTxn validates a transaction that may have up to budget comparisons, and as many operations in each branch. Each
// level of nesting lowers the budget, which bounds the recursion.
func checkTxn(r *pb.TxnRequest, budget int) error {
	used := max(len(r.GetCompare()), len(r.GetSuccess()), len(r.GetFailure()))
	if used > budget {
		return apierr.ErrTooManyOps
	}
	for _, c := range r.GetCompare() {
		if len(c.GetKey()) == 0 {
			return apierr.ErrEmptyKey
		}
	}
	for _, op := range r.GetSuccess() {
		if err := checkOp(op, budget-used); err != nil {
			return err
		}
	}
	for _, op := range r.GetFailure() {
		if err := checkOp(op, budget-used); err != nil {
			return err
		}
	}
	return nil
}

func checkOp(op *pb.RequestOp, budget int) error {
	switch o := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return checkRange(o.RequestRange)
	case *pb.RequestOp_RequestPut:
		return checkPut(o.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		return checkDeleteRange(o.RequestDeleteRange)
	case *pb.RequestOp_RequestTxn:
		return checkTxn(o.RequestTxn, budget)
	default:
		// etcd reports an empty operation as "key not found".
		return apierr.ErrKeyNotFound
	}
}
