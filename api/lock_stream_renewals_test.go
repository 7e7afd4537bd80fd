package api

import (
	"context"
	"testing"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/keyspace"
)

type batchingLeases struct {
	keyspace.Leases

	renew func(context.Context) []int64
}

func (l batchingLeases) LeaseRenewBatch(ctx context.Context, _ []int64) []int64 { return l.renew(ctx) }

func TestDeclinedRenewalsRunSingly(t *testing.T) {
	const hour = 3600_000
	for _, run := range []struct {
		renew  func(context.Context) []int64
		wantMs []int64
	}{
		{func(context.Context) []int64 { return []int64{7, 0, 9, 0} }, []int64{7000, hour, 9000}},
		{func(ctx context.Context) []int64 { <-ctx.Done(); return nil }, []int64{hour, hour, hour}},
	} {
		withLimits(t, budget.Limits{}, func(l *limited) {
			s := openRawStream(l.t, l.dial())
			open := func() int64 { return s.acquire("a").GetAcquire().GetSessionId() }
			ids := []int64{open(), open(), open(), 1 << 40}
			var calls []*latchkeyv1.Call
			for _, id := range ids {
				calls = append(calls, &latchkeyv1.Call{Request: &latchkeyv1.Call_RenewSession{RenewSession: &latchkeyv1.RenewSessionRequest{SessionId: id}}})
			}
			diff(l.t, apierr.Text(apierr.ErrNoSession), apierr.Text(s.errorOf(s.start(calls...))))
			for i, want := range run.wantMs {
				got := s.result(calls[i].GetId()).GetRenewSession()
				diff(l.t, []int64{ids[i], want}, []int64{got.GetSessionId(), got.GetTtlMs()})
			}
		}, func(c *setup) { c.Leases = batchingLeases{c.Leases, run.renew} })
	}
}
