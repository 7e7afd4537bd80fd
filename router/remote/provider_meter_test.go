package remote

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/router/provider"
)

// shortOnce is a provider that asks for room for size bytes, and then succeeds.
type shortOnce struct {
	size  int64
	asked bool
}

func (s *shortOnce) Call(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
	resp := wrappedResponse{size: s.size, first: []byte{0}}
	if !s.asked {
		resp.first, s.asked = peercall.Failed(budget.ErrShort), true
	}
	return meteredMethod.Respond(ctx, request[1:], func(context.Context, addressed[wrappedRequest]) (wrappedResponse, error) { return resp, nil })
}

func TestLargestResponseFromTwoShards(t *testing.T) {
	m := budget.NewSet(budget.Limits{Responses: 8 << 20}).Meter(2)
	defer m.Release()
	err := m.Run(t.Context(), func() error {
		for range 2 {
			e := meteredEnvelope{&envelope{mesh: &shortOnce{size: m.Most() / 2}, note: func(*provider.Status) {}}, &m}
			if _, err := e.Call(t.Context(), 1, []byte{queryMethod.Number}); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// Other gateways must get their turn within the request timeout.
func TestDeadGatewayFreesItsResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 2 * pieceBytes
		budgets := budget.NewSet(budget.Limits{Responses: size})
		m := budgets.PeerMeter(size)
		if err := m.Charge(t.Context(), size); err != nil {
			t.Fatal(err)
		}
		(&providerServer{budgets: budgets}).divide(t.Context(), make([]byte, size), &m)
		ctx, cancel := context.WithTimeout(t.Context(), 7*time.Second)
		defer cancel()
		if _, err := budgets.PeerResponses.Acquire(ctx, size); err != nil {
			t.Error(err)
		}
	})
}

// termsOnly is a mesh whose provider only reads the terms of a call.
type termsOnly struct{ urgent bool }

func (h *termsOnly) Call(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
	return meteredMethod.Respond(ctx, request[1:], func(_ context.Context, a addressed[wrappedRequest]) (wrappedResponse, error) {
		served, _ := (&providerServer{budgets: new(budget.Set)}).meter(context.Background(), a.request.terms)
		h.urgent = budget.Urgent(served)
		return wrappedResponse{}, peercall.ErrMalformed
	})
}

func TestOnlyLockReadsAreUrgentAtTheProvider(t *testing.T) {
	budgets, urgent := budget.NewSet(budget.Limits{}), budget.WithUrgent(t.Context())
	arrivesUrgent := func(ctx context.Context, m budget.Meter) bool {
		h := new(termsOnly)
		_, _ = meteredEnvelope{&envelope{mesh: h}, &m}.Call(ctx, 1, []byte{queryMethod.Number})
		return h.urgent
	}
	if !arrivesUrgent(urgent, budgets.LockMeter()) {
		t.Error("the read of a renewal is not urgent")
	}
	if arrivesUrgent(t.Context(), budgets.LockMeter()) || arrivesUrgent(urgent, budgets.Meter(2)) {
		t.Error("an ordinary read, or one for a cross-shard transaction, is urgent")
	}
}
