package keyspace

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/keyspace/tenant"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// Once the store is crowdedPercent full, which is above the default compaction threshold, each tenant's history
// is limited too. The limit is the larger of the tenant's byte quota and historyPercent of the store's quota.
const crowdedPercent, historyPercent = 85, 1

// needsReview reports whether a put falls under a tenant quota or copies a stored value (ignore_value). Such a
// put cannot be admitted by its request size alone.
func (a *admission) needsReview(put *pb.PutRequest) bool {
	return put.GetIgnoreValue() && a.quota >= 0 || a.tenants.Covers(put.GetKey())
}

// reservation is the quota that a reviewed write holds.
type reservation struct {
	admit  *admission
	ticket *tenant.Ticket
	copied int64
}

// review checks a validated, authenticated write against the tenant quotas and then the store's quota. cost is the write's
// bytes without the values that ignore_value copies. The caller must call the reservation's done method, even after an error.
func (k *Keyspace) review(ctx context.Context, mode router.Mode, txn *pb.TxnRequest, cost int) (p reservation, err error) {
	// The router checks again. This check keeps a caller from using up or probing the quota of another tenant.
	users, err := k.Gate.users.Users(ctx)
	if err == nil {
		err = users.Txn(auth.From(ctx), txn)
	}
	if err != nil {
		return p, err
	}
	kept, err := k.keptValues(ctx, txn)
	if err != nil {
		return p, err
	}
	a := k.admit
	copied := costliestPath(txn, func(put *pb.PutRequest) int { return costPut(put) + kept[put] }) - costTxn(txn)
	cost += copied
	if a.tenants != nil {
		w := tenant.Write{Txn: txn, Kept: kept, Mode: mode, Read: k.readAsServer}
		if a.quota > 0 && a.storage.DBSize()+a.tenants.Unreported()+a.copying.Load()+int64(cost) >= a.quota/100*crowdedPercent {
			w.HistoryFloor = a.quota / 100 * historyPercent
		}
		if p.ticket, err = a.tenants.Admit(ctx, w); err != nil {
			return p, err
		}
	}
	p.admit, p.copied = a, int64(copied)
	others := a.copying.Add(p.copied) - p.copied
	if err = a.reserve(ctx, mode, cost); err == nil && p.copied > 0 && !a.fits(cost+int(others)) {
		// The write fits alone, but not with the concurrent ignore_value puts. Raise no NOSPACE alarm, because those may fail
		// or may already count in the store's size.
		err = budget.ErrExhausted
	}
	return p, err
}

// done releases a write's quota reservations. If the write will be retried (repeated), its tenant is not charged for this
// attempt. The zero value does nothing.
func (p *reservation) done(w *router.Write, repeated bool) {
	if p.copied > 0 {
		p.admit.copying.Add(-p.copied)
	}
	if p.ticket != nil && repeated {
		p.ticket.Cancel()
	} else if p.ticket != nil {
		p.ticket.Done(pathOf(w))
	}
	*p = reservation{}
}

var thenPath, elsePath = &pb.TxnResponse{Succeeded: true}, &pb.TxnResponse{}

// pathOf returns a TxnResponse that shows which branches of the reviewed transaction ran, or nil if the write failed.
func pathOf(w *router.Write) *pb.TxnResponse {
	switch r := w.Result.(type) {
	case nil:
		return nil
	case *pb.TxnResponse:
		return r
	case *lockcmd.Result:
		if r.Status != lockcmd.Applied {
			return elsePath
		}
	}
	return thenPath
}

// keptValues returns the lengths of the values that puts with ignore_value would copy. Like the store's size,
// they may be stale.
func (k *Keyspace) keptValues(ctx context.Context, txn *pb.TxnRequest) (kept map[*pb.PutRequest]int, err error) {
	kept = make(map[*pb.PutRequest]int)
	mvcc.EachPut(txn, func(put *pb.PutRequest) {
		if err == nil && put.GetIgnoreValue() {
			err = k.admit.withMemory(ctx, func(ctx context.Context) error {
				resp, err := k.meteredRead(ctx, router.Query{Range: &pb.RangeRequest{Key: put.GetKey()}, Consistency: router.Peek})
				for _, kv := range resp.GetKvs() {
					kept[put] = len(kv.GetValue())
				}
				return err
			})
		}
	})
	return kept, err
}

func (k *Keyspace) readAsServer(ctx context.Context, txn *pb.TxnRequest) (resp *pb.TxnResponse, err error) {
	err = k.admit.withMemory(ctx, func(ctx context.Context) error {
		w := &router.Write{Request: txn}
		k.meteredWrite(auth.With(ctx, auth.Server), router.Batch{Writes: []*router.Write{w}, Quota: router.BeyondQuota})
		resp, _ = w.Result.(*pb.TxnResponse)
		return w.Err
	})
	return resp, err
}

// withMemory runs read within the response memory budget, because reviewing a small write may read large stored values.
func (a *admission) withMemory(ctx context.Context, read func(context.Context) error) error {
	meter := a.budgets.Meter(1)
	defer meter.Release()
	ctx = budget.WithMeter(ctx, &meter)
	return meter.Run(ctx, func() error { return read(ctx) })
}

// anyPut reports whether a put in any branch satisfies match.
func anyPut(txn *pb.TxnRequest, match func(*pb.PutRequest) bool) (found bool) {
	mvcc.EachPut(txn, func(put *pb.PutRequest) { found = found || match(put) })
	return found
}
