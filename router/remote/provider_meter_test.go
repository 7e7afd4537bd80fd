package remote

import (
	"context"
	"encoding/binary"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/router/provider"
)

// shortOnce is a provider that asks for room for size bytes, and then succeeds.
type shortOnce struct {
	Mesh

	size  int64
	asked bool
}

func (s *shortOnce) Call(context.Context, uint64, []byte) ([]byte, error) {
	body := []byte{codeOK}
	if !s.asked {
		body, s.asked = failedAnswer(budget.ErrShort), true
	}
	head := binary.AppendUvarint(appendStatus([]byte{codeOK}, provider.Status{}), 0)
	return append(binary.AppendVarint(head, s.size), body...), nil
}

func TestLargestResponseFromTwoShards(t *testing.T) {
	m := budget.NewSet(budget.Limits{Responses: 8 << 20}).Meter(2)
	defer m.Release()
	err := m.Run(t.Context(), func() error {
		for range 2 {
			e := meteredEnvelope{&envelope{mesh: &shortOnce{size: m.Most() / 2}, note: func(*provider.Status) {}}, &m}
			if _, err := e.Call(t.Context(), 1, []byte{methodQuery}); err != nil {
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
		NewProviderServer(nil, budgets).divide(t.Context(), make([]byte, size), &m)
		ctx, cancel := context.WithTimeout(t.Context(), 7*time.Second)
		defer cancel()
		if _, err := budgets.PeerResponses.Acquire(ctx, size); err != nil {
			t.Error(err)
		}
	})
}

// termsOnly is a mesh whose provider only reads the terms of a call.
type termsOnly struct {
	Mesh

	urgent bool
}

func (h *termsOnly) Call(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
	r := reader{rest: request[1:]}
	r.uvarint()
	served, _ := NewProviderServer(nil, new(budget.Set)).cutTerms(context.Background(), &r)
	h.urgent = budget.Urgent(served)
	return nil, errors.Join(errMalformed, ctx.Err())
}

func TestOnlyLockReadsAreUrgentAtTheProvider(t *testing.T) {
	budgets, urgent := budget.NewSet(budget.Limits{}), budget.WithUrgent(t.Context())
	arrivesUrgent := func(ctx context.Context, m budget.Meter) bool {
		h := new(termsOnly)
		_, _ = meteredEnvelope{&envelope{mesh: h}, &m}.Call(ctx, 1, []byte{methodQuery})
		return h.urgent
	}
	if !arrivesUrgent(urgent, budgets.LockMeter()) {
		t.Error("the read of a renewal is not urgent")
	}
	if arrivesUrgent(t.Context(), budgets.LockMeter()) || arrivesUrgent(urgent, budgets.Meter(2)) {
		t.Error("an ordinary read, or one for a cross-shard transaction, is urgent")
	}
}
