package remote

import (
	"context"
	"encoding/binary"
	"errors"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/router/provider"
)

// unreservedBytes is the room that a gateway offers without a reservation, so that most calls take one round trip.
const unreservedBytes = 64 << 10

// meteredEnvelope is a Mesh that wraps each request in methodMetered.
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
		room := max(e.meter.Room(), unreservedBytes)
		terms := appendBytes(appendBytes(binary.AppendVarint(nil, room), []byte(client.User)), []byte(client.Conn))
		terms = appendBool(terms, e.meter.Urgent(ctx))
		head := appendBytes(binary.AppendUvarint([]byte{methodMetered}, e.shardID), terms)
		answer, size, err := e.exchange(ctx, node, append(head, request...))
		if err != nil {
			return nil, err
		}
		switch _, failed := open(answer); {
		case errors.Is(failed, budget.ErrShort):
			// The margin lets the next attempt succeed although the range grows.
			if err := e.meter.Expect(ctx, max(size, min(size+size/16, e.meter.Left()))); err != nil {
				return nil, err
			}
			continue
		case failed == nil:
			// A write has been applied, so its response must not be refused.
			if err := e.meter.Charge(ctx, size); err != nil && request[0] == methodQuery {
				return nil, err
			}
		}
		return answer, nil
	}
}

// cutTerms returns the context and the meter of a call of methodMetered.
func (s *ProviderServer) cutTerms(ctx context.Context, r *reader) (context.Context, *budget.Meter) {
	terms := reader{rest: r.bytes()}
	m := s.budgets.PeerMeter(terms.varint())
	client := budget.Client{User: string(terms.bytes()), Conn: string(terms.bytes())}
	if terms.bool() {
		ctx = budget.WithUrgent(ctx)
	}
	r.bad = r.bad || terms.bad
	return budget.WithMeter(budget.WithClient(ctx, client), &m), &m
}

// listsLeases reports whether a query serves a list of leases or of their keys. The permission check of one lease has
// a set of exceptions. It stays unmetered, because renewals need it.
func listsLeases(q *provider.Query) bool {
	attached := q.GetLeaseKeys()
	return q.GetAllLeases() || attached != nil && (attached.GetLease() == 0 || attached.GetExcept() == nil)
}
