package api

import (
	"cmp"
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/validate"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

// clientWrite is a write, plus the quota data that kvService.Write computes for it.
type clientWrite struct {
	*contract.Write

	// cost is the bytes that this write and the batch's earlier writes add to the store's quota usage, or 0 if this one adds none.
	cost int
	// reviewed is the write in transaction form if it needs a quota review, or else nil. permit holds the review's reservations.
	reviewed *pb.TxnRequest
	permit   permit
}

// Write is the path of every put, delete, transaction and lock command. It checks in etcd's order: the store's quota, the
// request, the caller, the size and the alarms. Tenant quotas come last. For a Grouped batch, the caller must convert the
// writes' errors with apierr.Status.
func (s *kvService) Write(ctx context.Context, b contract.Batch) {
	needs, total, valid := needNothing, 0, make([]clientWrite, 0, len(b.Writes))
	for _, w := range b.Writes {
		if _, ok := w.Request.(*lockcmd.Command); ok {
			needs = needUser // a lock command can grant leases, so it needs the same permission as LeaseGrant
		}
		c := clientWrite{Write: w}
		w.Err = s.validate(ctx, b, &c, total)
		if w.Err == nil {
			total, valid = max(total, c.cost), append(valid, c)
		}
	}
	if len(valid) == 0 {
		return
	}
	_, err := checked(ctx, s.gate, needs, func(ctx context.Context) (struct{}, error) {
		s.writeAsCaller(ctx, b, valid)
		return struct{}{}, b.TakeErr()
	})
	b.Fail(err)
}

// validate makes the checks that precede authentication, and sets the cost of a write.
func (s *kvService) validate(ctx context.Context, b contract.Batch, w *clientWrite, earlier int) (invalid error) {
	switch tenants := b.Quota == contract.WithinQuota; r := w.Request.(type) {
	case *pb.PutRequest:
		w.cost, invalid = costPut(r), validate.Put(r)
		if tenants && s.admit.needsReview(r) {
			w.reviewed = contract.AsTxn(r)
		}
	case *pb.DeleteRangeRequest:
		invalid = validate.DeleteRange(r)
	case *pb.TxnRequest:
		w.cost, invalid = costTxn(r), s.rules.Txn(r)
		if tenants && anyPut(r, s.admit.needsReview) {
			w.reviewed = r
		}
	case *lockcmd.Command:
		w.cost = costLock(r)
		if tenants && s.admit.tenants.Covers(r.GetKey()) {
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
	return cmp.Or(s.admit.reserve(ctx, b.Mode, w.cost), invalid)
}

// writeAsCaller makes one attempt at the writes of an identified caller.
func (s *kvService) writeAsCaller(ctx context.Context, b contract.Batch, writes []clientWrite) {
	id := auth.From(ctx)
	defer func() {
		for i := range writes {
			s.complete(id, b.Mode, &writes[i])
		}
	}()
	if waiting := b.Waiting; waiting != nil {
		b.Waiting = func() {
			writes = slices.DeleteFunc(writes, func(w clientWrite) bool {
				if w.Done() {
					s.complete(id, b.Mode, &w)
				}
				return w.Done()
			})
			waiting()
		}
	}
	for i := range writes {
		writes[i].Err = s.admitWrite(ctx, b.Mode, &writes[i])
	}
	if admitted := b.Pending(); len(admitted.Writes) > 0 {
		s.store.Write(ctx, admitted)
	}
}

// admitWrite makes the checks that follow authentication. A read-only transaction may have any size, and passes every alarm.
func (s *kvService) admitWrite(ctx context.Context, mode contract.Mode, w *clientWrite) error {
	if r, ok := w.Request.(*pb.TxnRequest); ok && validate.IsReadOnly(r) {
		return nil
	}
	err := s.admit.write(ctx, mode, w.Size(), w.cost > 0)
	if err == nil && w.reviewed != nil {
		w.permit, err = s.review(ctx, mode, w.reviewed, w.cost)
	}
	return err
}

// complete ends an attempt at a write: it releases the quota reservations, records the usage and fills in the response header.
func (s *kvService) complete(id auth.Identity, mode contract.Mode, w *clientWrite) {
	if outdated(id, w.Err) {
		// The auth state has changed. Decline a grouped write; a single one keeps its error and is authorized again.
		w.Err = cmp.Or(mode.MayWait(contract.ForRetry), w.Err)
	}
	w.permit.done(w.Write, outdated(id, w.Err) || declined(w.Err) != "")
	attribution{s.usage, id.User}.write(w.Write)
	switch r := w.Result.(type) {
	case *pb.PutResponse:
		r.Header = s.headers.fill(r.Header)
	case *pb.DeleteRangeResponse:
		r.Header = s.headers.fill(r.Header)
	case *pb.TxnResponse:
		r.Header = s.headers.fill(r.Header)
	}
}

// declined returns the reason if err says that a call group declined a write or a call, and otherwise "".
func declined(err error) contract.DeclinedError {
	why, _ := errors.AsType[contract.DeclinedError](err)
	return why
}
