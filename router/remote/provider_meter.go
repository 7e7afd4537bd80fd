package remote

import (
	"context"
	"errors"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/router/provider"
)

// unreservedBytes is the room that a gateway offers without a reservation, so that most calls take one round trip.
const unreservedBytes = 64 << 10

// terms tell a provider how to account for a response.
type terms struct {
	// room is the memory that the gateway has for the response. If that is too little, the provider does nothing and returns
	// budget.ErrShort.
	room   int64
	client budget.Client
	urgent bool
}

// meteredMethod is providerMethod for a response that the gateway must have room for.
var meteredMethod = declareForShard(90, "Provider", peercall.AnyNode,
	func(w *peercall.Wire, r *wrappedRequest) {
		w.Nested(func() {
			w.Int(&r.terms.room)
			w.Bytes(&r.terms.client.User)
			w.Bytes(&r.terms.client.Conn)
			w.Bool(&r.terms.urgent)
		})
		w.Rest(&r.call)
	},
	func(w *peercall.Wire, r *wrappedResponse) {
		statusFields(w, &r.status)
		w.Uint(&r.pieces)
		w.Int(&r.size)
		w.Rest(&r.first)
	})

// meteredEnvelope is a Mesh that wraps each request in meteredMethod.
type meteredEnvelope struct {
	*envelope

	meter *budget.Meter
}

// metered returns a provider whose calls are charged to the meter of ctx, if there is one.
func (h *remoteProvider) metered(ctx context.Context) *remoteProvider {
	m := budget.MeterOf(ctx)
	e, ok := h.mesh.(*envelope)
	if m == nil || !ok {
		return h
	}
	charged := *h
	charged.mesh = meteredEnvelope{e, m}
	return &charged
}

// Call returns the wrapped call's response, or an error of the meter.
func (e meteredEnvelope) Call(ctx context.Context, node uint64, request []byte) ([]byte, error) {
	client := budget.ClientOf(ctx)
	for {
		t := terms{room: max(e.meter.Room(), unreservedBytes), client: client, urgent: e.meter.Urgent(ctx)}
		response, size, err := e.exchange(ctx, node, meteredMethod, wrappedRequest{t, request})
		if err != nil {
			return nil, err
		}
		switch failed := peercall.ErrorOf(response); {
		case errors.Is(failed, budget.ErrShort):
			// The margin lets the next attempt succeed although the range grows.
			if err := e.meter.Expect(ctx, max(size, min(size+size/16, e.meter.Left()))); err != nil {
				return nil, err
			}
			continue
		case failed == nil:
			// A write has been applied, so its response must not be refused.
			if err := e.meter.Charge(ctx, size); err != nil && request[0] == queryMethod.Number {
				return nil, err
			}
		}
		return response, nil
	}
}

// serveMetered serves meteredMethod.
func (s *providerServer) serveMetered(ctx context.Context, a addressed[wrappedRequest]) (wrappedResponse, error) {
	ctx, m := s.meter(ctx, a.request.terms)
	return s.serve(ctx, a, m)
}

// meter returns the context and the meter of a call with some terms.
func (s *providerServer) meter(ctx context.Context, t terms) (context.Context, *budget.Meter) {
	m := s.budgets.PeerMeter(t.room)
	if t.urgent {
		ctx = budget.WithUrgent(ctx)
	}
	return budget.WithMeter(budget.WithClient(ctx, t.client), &m), &m
}

// listsLeases reports whether a query serves a list of leases or of their keys. The permission check of one lease has
// a set of exceptions. It stays unmetered, because renewals need it.
func listsLeases(q *provider.Query) bool {
	attached := q.GetLeaseKeys()
	return q.GetAllLeases() || attached != nil && (attached.GetLease() == 0 || attached.GetExcept() == nil)
}
