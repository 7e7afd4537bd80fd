package router

import (
	"context"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

// Writer changes keys: the router itself, or a layer above it.
type Writer interface {
	// Write gives each write of a batch its outcome.
	Write(ctx context.Context, b Batch)
}

// Batch holds independent writes of one caller. Each layer has one function per rule, which lets a write
// proceed (nil), rejects it (an error), or would have to wait (the result of Mode.MayWait).
type Batch struct {
	Writes []*Write
	Quota  Quota
	Mode   Mode
	// Waiting, which a Grouped batch must have, is called before the batch waits. The writes that are done by then no
	// longer change, so their calls can proceed.
	Waiting func()
}

// Write is one write of a batch.
type Write struct {
	// Request is a *pb.PutRequest, a *pb.DeleteRangeRequest, a *pb.TxnRequest, which may be read-only, or a
	// *lockcmd.Command. A command without a key may only grant leases.
	Request proto.Message
	// Payload is the encoded request. Only a Grouped batch needs it.
	Payload []byte
	// Result is etcd's response or a *lockcmd.Result. Exactly one of Result and Err is set when the write is done.
	Result any
	Err    error
}

// Quota says which quotas can reject a write.
type Quota int

const (
	// WithinQuota is for ordinary writes.
	WithinQuota Quota = iota
	// BeyondTenantQuota is for changes of an existing queue entry. The store's quota and the NOSPACE alarm apply.
	BeyondTenantQuota
	// BeyondQuota is for releases, renewals, retries and cancellations. They can rewrite a queue entry, and rejecting
	// them would strand locks or let them expire.
	BeyondQuota
)

// Mode says whether a write may wait for something that only it needs.
type Mode bool

const (
	// Single is a batch of one write, which waits and retries as necessary.
	Single Mode = false
	// Grouped is a batch for several calls. It has only small lock commands, or transactions that compare and delete one key.
	Grouped Mode = true
)

// MayWait returns nil for a single write. For a grouped write, which would delay the others, it returns why.
func (m Mode) MayWait(why DeclinedError) error {
	if m == Grouped {
		return why
	}
	return nil
}

// DeclinedError is the outcome of a grouped write that would have to wait. The write has had no effect, and the caller
// repeats it as a single write. The value is a label of a metric.
type DeclinedError string

// What a declined write or call would wait for.
//
//nolint:errname // they read as arguments of MayWait
const (
	ForBudget   DeclinedError = "budget"   // room in a budget
	ForRead     DeclinedError = "read"     // a linearizable read that precedes or replaces the write
	ForQuota    DeclinedError = "quota"    // a measurement of the store or a tenant
	ForAlarm    DeclinedError = "alarm"    // the confirmation of an alarm, or the check for a rollback
	ForThrottle DeclinedError = "throttle" // compaction to catch up
	ForShard    DeclinedError = "shard"    // a leader, a read of a remote shard, or several shards
	ForLease    DeclinedError = "lease"    // a lease's registration or permissions on another shard
	ForRetry    DeclinedError = "retry"    // a key lock or a further attempt
)

// Error names the reason.
func (e DeclinedError) Error() string { return "router: a group declined the write: " + string(e) }

// WriteOne makes a single write, whose result has the type R.
func WriteOne[R any](ctx context.Context, to Writer, request proto.Message, quota Quota) (R, error) {
	w := &Write{Request: request}
	to.Write(ctx, Batch{Writes: []*Write{w}, Quota: quota})
	result, ok := w.Result.(R)
	if !ok && w.Err == nil {
		return result, fmt.Errorf("write: unexpected result type %T", w.Result)
	}
	return result, w.Err
}

// AsTxn returns the request of a Write in the form of a transaction, and nil for any other request.
func AsTxn(request proto.Message) *pb.TxnRequest {
	switch r := request.(type) {
	case *pb.TxnRequest:
		return r
	case *lockcmd.Command:
		return r.Txn()
	case *pb.PutRequest:
		return &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: r}}}}
	case *pb.DeleteRangeRequest:
		return &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}}}
	}
	return nil
}

// Done reports whether the write has an outcome.
func (w *Write) Done() bool { return w.Result != nil || w.Err != nil }

// Finish sets the outcome.
func (w *Write) Finish(result any, err error) {
	w.Err = err
	if err == nil {
		w.Result = result
	}
}

// Size returns the length of the encoded request.
func (w *Write) Size() int {
	if w.Payload != nil {
		return len(w.Payload)
	}
	return proto.Size(w.Request)
}

// Pending returns the batch without the writes that are done.
func (b Batch) Pending() Batch {
	if slices.ContainsFunc(b.Writes, (*Write).Done) {
		b.Writes = slices.DeleteFunc(slices.Clone(b.Writes), (*Write).Done)
	}
	return b
}

// Fail gives an error, which may be nil, to the writes that are not done.
func (b Batch) Fail(err error) {
	for _, w := range b.Writes {
		if !w.Done() {
			w.Err = err
		}
	}
}

// TakeErr clears and returns the error of a single write, so that a loop can retry the write. The caller must pass the
// loop's final error to Fail. TakeErr returns nil for a group, which is never retried.
func (b Batch) TakeErr() (err error) {
	if b.Mode == Single {
		err, b.Writes[0].Err = b.Writes[0].Err, nil
	}
	return err
}
