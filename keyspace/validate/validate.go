package validate

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/auth"
)

// MaxLeaseTTL is the longest time to live that etcd grants, in seconds.
const MaxLeaseTTL = 9_000_000_000

// Limits are a server's bounds on requests.
type Limits struct {
	// MaxTxnOps bounds a transaction's comparisons and each of its branches. A nested one may use what its parent leaves unused.
	MaxTxnOps int
	// MaxRequestBytes bounds the size that a write would have in etcd's log.
	MaxRequestBytes int
	// MinLeaseTTL is the shortest time to live that is granted, in seconds.
	MinLeaseTTL int64
}

// Rules makes the checks that depend on Limits.
type Rules struct {
	Limits

	// envelope is the number of bytes that etcd's log entry adds to an anonymous request.
	envelope int
}

// NewRules returns the rules of the member with the given ID.
func NewRules(member uint64, l Limits) *Rules { return &Rules{Limits: l, envelope: envelopeOf(member)} }

// envelopeOf returns the encoded size of the header that etcd adds to an anonymous request. The size depends on
// the member, because the top 16 bits of the header's request ID come from the member ID.
func envelopeOf(member uint64) int {
	return proto.Size(&pb.InternalRaftRequest{Header: &pb.RequestHeader{ID: entryID(member)}})
}

func entryID(member uint64) uint64 { return member<<48 | 1<<47 }

// envelopeSize returns the number of bytes that etcd's log entry adds to a request of this user.
func (ru *Rules) envelopeSize(id auth.Identity) int {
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

// Size rejects a request if its bytes, plus the header that etcd's log would add, exceed the request size limit.
func (ru *Rules) Size(id auth.Identity, bytes int) error {
	// Each kind of request has a field number below 16, so its tag is one byte.
	if ru.envelopeSize(id)+1+protowire.SizeBytes(bytes) > ru.MaxRequestBytes {
		return ErrRequestTooLarge
	}
	return nil
}

// EntrySize applies the request size limit to an InternalRaftRequest that has no header yet.
func (ru *Rules) EntrySize(id auth.Identity, r *pb.InternalRaftRequest) error {
	if ru.envelopeSize(id)+proto.Size(r) > ru.MaxRequestBytes {
		return ErrRequestTooLarge
	}
	return nil
}

// Txn validates a transaction, including nested ones.
func (ru *Rules) Txn(r *pb.TxnRequest) error {
	if err := checkTxn(r, ru.MaxTxnOps); err != nil {
		return err
	}
	if err := checkOverlap(r.GetSuccess()); err != nil {
		return err
	}
	return checkOverlap(r.GetFailure())
}

// IsReadOnly reports whether both branches of a transaction only read. Such a transaction needs no log entry and may
// have any size. As in etcd, a nested transaction counts as a write.
func IsReadOnly(r *pb.TxnRequest) bool {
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

// DeletesOneKey reports whether a deletion, which may be nil, has a single key and returns no value.
func DeletesOneKey(r *pb.DeleteRangeRequest) bool {
	return r != nil && len(r.GetRangeEnd()) == 0 && !r.GetPrevKv()
}

// OnlyDeletes reports whether a transaction compares and deletes single keys, and does nothing else.
func OnlyDeletes(r *pb.TxnRequest) bool {
	other := func(op *pb.RequestOp) bool { return !DeletesOneKey(op.GetRequestDeleteRange()) }
	return len(r.GetSuccess())+len(r.GetFailure()) > 0 &&
		!slices.ContainsFunc(r.GetSuccess(), other) && !slices.ContainsFunc(r.GetFailure(), other) &&
		!slices.ContainsFunc(r.GetCompare(), func(c *pb.Compare) bool { return len(c.GetRangeEnd()) > 0 })
}

// Range validates a range.
func Range(r *pb.RangeRequest) error {
	if len(r.GetKey()) == 0 {
		return ErrEmptyKey
	}
	if _, ok := pb.RangeRequest_SortOrder_name[int32(r.GetSortOrder())]; !ok {
		return ErrInvalidSortOption
	}
	if _, ok := pb.RangeRequest_SortTarget_name[int32(r.GetSortTarget())]; !ok {
		return ErrInvalidSortOption
	}
	return nil
}

// RangeStream validates a streamed range. That is sent while it is read, so it allows no custom sort order or
// revision filter.
func RangeStream(r *pb.RangeRequest) error {
	if err := Range(r); err != nil {
		return err
	}
	ascendingKeys := r.GetSortOrder() == pb.RangeRequest_ASCEND && r.GetSortTarget() == pb.RangeRequest_KEY
	if r.GetSortOrder() != pb.RangeRequest_NONE && !ascendingKeys {
		return ErrStreamSort
	}
	if r.GetMinModRevision() != 0 || r.GetMaxModRevision() != 0 ||
		r.GetMinCreateRevision() != 0 || r.GetMaxCreateRevision() != 0 {
		return ErrStreamFilter
	}
	return nil
}

// Put validates a put.
func Put(r *pb.PutRequest) error {
	switch {
	case len(r.GetKey()) == 0:
		return ErrEmptyKey
	case r.GetIgnoreValue() && len(r.GetValue()) != 0:
		return ErrValueProvided
	case r.GetIgnoreLease() && r.GetLease() != 0:
		return ErrLeaseProvided
	default:
		return nil
	}
}

// DeleteRange validates a deletion.
func DeleteRange(r *pb.DeleteRangeRequest) error {
	if len(r.GetKey()) == 0 {
		return ErrEmptyKey
	}
	return nil
}

// checkTxn validates a transaction that may have up to budget comparisons, and as many operations in each branch. Each
// level of nesting lowers the budget, which bounds the recursion.
func checkTxn(r *pb.TxnRequest, budget int) error {
	used := max(len(r.GetCompare()), len(r.GetSuccess()), len(r.GetFailure()))
	if used > budget {
		return ErrTooManyOps
	}
	for _, c := range r.GetCompare() {
		if len(c.GetKey()) == 0 {
			return ErrEmptyKey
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
		return Range(o.RequestRange)
	case *pb.RequestOp_RequestPut:
		return Put(o.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		return DeleteRange(o.RequestDeleteRange)
	case *pb.RequestOp_RequestTxn:
		return checkTxn(o.RequestTxn, budget)
	default:
		return ErrEmptyOp
	}
}
