package keyspace

import (
	"cmp"
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/keyspace/validate"
	"github.com/latchkey-db/latchkey/router"
)

// clientWrite is a write, plus the quota data that Keyspace.Write computes for it.
type clientWrite struct {
	*router.Write

	// cost is the bytes that this write and the batch's earlier writes add to the store's quota usage, or 0 if this one adds none.
	cost int
	// reviewed is the write in transaction form if it needs a quota review, or else nil. held has the review's reservations.
	reviewed *pb.TxnRequest
	held     reservation
}

// Write is the path of every put, delete, transaction and lock command. It checks in etcd's order: the store's quota, the
// request, the caller, the size and the alarms. Tenant quotas come last.
func (k *Keyspace) Write(ctx context.Context, b router.Batch) {
	needs, total, valid := needNothing, 0, make([]clientWrite, 0, len(b.Writes))
	for _, w := range b.Writes {
		if _, ok := w.Request.(*lockcmd.Command); ok {
			needs = NeedUser // a lock command can grant leases, so it needs the same permission as LeaseGrant
		}
		c := clientWrite{Write: w}
		w.Err = k.validate(ctx, b, &c, total)
		if w.Err == nil {
			total, valid = max(total, c.cost), append(valid, c)
		}
	}
	if len(valid) == 0 {
		return
	}
	_, err := checked(ctx, k.Gate, needs, func(ctx context.Context) (struct{}, error) {
		k.writeAsCaller(ctx, b, valid)
		return struct{}{}, b.TakeErr()
	})
	b.Fail(err)
}

// validate makes the checks that precede authentication, and sets the cost of a write.
func (k *Keyspace) validate(ctx context.Context, b router.Batch, w *clientWrite, earlier int) (invalid error) {
	switch tenants := b.Quota == router.WithinQuota; r := w.Request.(type) {
	case *pb.PutRequest:
		w.cost, invalid = costPut(r), validate.Put(r)
		if tenants && k.admit.needsReview(r) {
			w.reviewed = router.AsTxn(r)
		}
	case *pb.DeleteRangeRequest:
		invalid = validate.DeleteRange(r)
	case *pb.TxnRequest:
		w.cost, invalid = costTxn(r), k.rules.Txn(r)
		if tenants && anyPut(r, k.admit.needsReview) {
			w.reviewed = r
		}
	case *lockcmd.Command:
		w.cost = costLock(r)
		if tenants && k.admit.tenants.Covers(r.GetKey()) {
			w.reviewed = r.Txn()
		}
	}
	w.cost = charged(w.cost, b.Quota)
	if w.cost > 0 {
		w.cost += earlier
	}
	if w.reviewed != nil {
		// Leave the store's quota to the review, so that a write that its tenant quota rejects cannot raise NOSPACE.
		return invalid
	}
	return cmp.Or(k.admit.reserve(ctx, b.Mode, w.cost), invalid)
}

// writeAsCaller makes one attempt at the writes of an identified caller.
func (k *Keyspace) writeAsCaller(ctx context.Context, b router.Batch, writes []clientWrite) {
	id := auth.From(ctx)
	defer func() {
		for i := range writes {
			k.complete(id, b.Mode, &writes[i])
		}
	}()
	if waiting := b.Waiting; waiting != nil {
		b.Waiting = func() {
			writes = slices.DeleteFunc(writes, func(w clientWrite) bool {
				if w.Done() {
					k.complete(id, b.Mode, &w)
				}
				return w.Done()
			})
			waiting()
		}
	}
	for i := range writes {
		writes[i].Err = k.admitWrite(ctx, b.Mode, &writes[i])
	}
	if admitted := b.Pending(); len(admitted.Writes) > 0 {
		k.meteredWrite(ctx, admitted)
	}
}

// admitWrite makes the checks that follow authentication. A read-only transaction may have any size, and passes every alarm.
func (k *Keyspace) admitWrite(ctx context.Context, mode router.Mode, w *clientWrite) error {
	if r, ok := w.Request.(*pb.TxnRequest); ok && validate.IsReadOnly(r) {
		return nil
	}
	err := k.admit.write(ctx, mode, w.Size(), w.cost > 0)
	if err == nil && w.reviewed != nil {
		w.held, err = k.review(ctx, mode, w.reviewed, w.cost)
	}
	return err
}

// complete ends an attempt at a write: it releases the quota reservations, records the usage and fills in the response header.
func (k *Keyspace) complete(id auth.Identity, mode router.Mode, w *clientWrite) {
	if outdated(id, w.Err) {
		// The auth state has changed. Decline a grouped write; a single one keeps its error and is authorized again.
		w.Err = cmp.Or(mode.MayWait(router.ForRetry), w.Err)
	}
	w.held.done(w.Write, outdated(id, w.Err) || Declined(w.Err) != "")
	attribution{k.usage, id.User}.write(w.Write)
	k.refuseAdoption(w.Write)
	switch r := w.Result.(type) {
	case *pb.PutResponse:
		r.Header = k.Headers.Fill(r.Header)
	case *pb.DeleteRangeResponse:
		r.Header = k.Headers.Fill(r.Header)
	case *pb.TxnResponse:
		r.Header = k.Headers.Fill(r.Header)
	}
}

// Compact discards the history before a revision.
func (k *Keyspace) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	resp, err := checked(ctx, k.Gate, NeedRootToChange, func(ctx context.Context) (*pb.CompactionResponse, error) {
		if err := k.admit.write(ctx, router.Single, proto.Size(r), false); err != nil {
			return nil, err
		}
		return timed(ctx, k.times, "Compaction", r, k.router.Compact)
	})
	if err != nil {
		return nil, err
	}
	resp.Header = k.Headers.Fill(resp.Header)
	return resp, nil
}

// Declined returns the reason if err says that a call group declined a write or a call, and otherwise "".
func Declined(err error) router.DeclinedError {
	why, _ := errors.AsType[router.DeclinedError](err)
	return why
}
