package remote

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/router/provider"
)

const (
	// pieceBytes bounds one message of a response. A larger response is fetched in pieces, so that it fits
	// the transport and does not hold up the other calls on the connection.
	pieceBytes = 2 << 20
	// maxPendingBytes bounds the unmetered responses that wait to be fetched, unless there is only one.
	maxPendingBytes = 1 << 30
	// pendingIdle is how long such a response waits for the next fetch. meteredIdle is that of a metered one, for whose
	// memory other calls may wait. It is below the request timeout.
	pendingIdle, meteredIdle = 30 * time.Second, 5 * time.Second
	// dropTimeout bounds the call that drops a response whose caller has gone.
	dropTimeout = 250 * time.Millisecond
)

// providerServer serves the calls of Providers.
type providerServer struct {
	providing    *router.Providing
	budgets      *budget.Set
	pending      provider.Sessions[pendingAnswer]
	pendingBytes atomic.Int64
}

// ServeGateways serves this node's replicas to the gateways that have none.
func ServeGateways(t *peercall.Table, providing *router.Providing, budgets *budget.Set) {
	s := &providerServer{providing: providing, budgets: budgets}
	t.Serve(providerMethod, func(ctx context.Context, a addressed[wrappedRequest]) (wrappedResponse, error) {
		return s.serve(ctx, a, nil)
	})
	t.Serve(meteredMethod, s.serveMetered)
	t.Serve(pieceMethod, s.piece)
}

// pendingAnswer is a response whose pieces have yet to be fetched.
type pendingAnswer struct {
	s     *providerServer
	body  []byte
	meter *budget.Meter
}

// Close makes room for other responses.
func (p pendingAnswer) Close() {
	p.s.pendingBytes.Add(-int64(len(p.body)))
	p.meter.Release()
}

// serve carries out a wrapped call. It takes over m, which may be nil.
func (s *providerServer) serve(ctx context.Context, a addressed[wrappedRequest], m *budget.Meter) (resp wrappedResponse, _ error) {
	if len(a.request.call) == 0 {
		return resp, peercall.ErrMalformed
	}
	var body []byte
	err := m.Run(ctx, func() (err error) {
		body, resp.status, err = s.carryOut(ctx, a.shardID, a.request.call)
		return err
	})
	if err != nil {
		body = peercall.Failed(err)
	}
	if m != nil {
		resp.size = m.Wanted()
	}
	resp.pieces, resp.first = s.divide(ctx, body, m)
	return resp, nil
}

// divide returns the ID of a response's remaining pieces or 0, and its first piece. It takes over m, which may be nil.
func (s *providerServer) divide(ctx context.Context, body []byte, m *budget.Meter) (pieces uint64, first []byte) {
	size := int64(len(body))
	if size <= pieceBytes {
		m.Release()
		return 0, body
	}
	p := pendingAnswer{s, body, m}
	if total := s.pendingBytes.Add(size); m == nil && total > maxPendingBytes && total > size || ctx.Err() != nil {
		p.Close()
		return 0, peercall.Failed(raft.ErrTimeout) // a write has been applied, so this must not look like a refusal
	}
	idle := pendingIdle
	if m != nil {
		idle = meteredIdle
	}
	// The first piece is short, because a gateway that gives up before it knows the ID cannot drop the response.
	return s.pending.Add(p, idle), body[:1]
}

// carryOut returns the response to a wrapped call, and the status of the replica that has served it. The envelope names the shard.
func (s *providerServer) carryOut(ctx context.Context, shardID uint64, call []byte) (body []byte, status provider.Status, err error) {
	number, fields := call[0], call[1:]
	served := false
	switch handle := leaderHandlers[number]; {
	case number == queryMethod.Number:
		body, err = queryMethod.Respond(ctx, fields, func(ctx context.Context, q addressed[*provider.Query]) (a *provider.Answer, err error) {
			served = true
			a, status, err = s.providing.Query(ctx, shardID, q.request)
			return a, err
		})
	case handle != nil && !forwards(number):
		body, err = handle(ctx, fields, func(ctx context.Context, _ uint64, fn func(context.Context, leader.Leader) error) (err error) {
			served = true
			status, err = s.providing.CallLeader(ctx, shardID, fn)
			return err
		})
	default:
		err = peercall.Unknown(number)
	}
	if !served {
		status = s.providing.Status(shardID)
	}
	return body, status, err
}

// piece serves pieceMethod.
func (s *providerServer) piece(_ context.Context, a addressed[pieceRequest]) (piece, error) {
	id, offset := a.request.id, a.request.offset
	p, release, ok := s.pending.Use(id)
	if !ok {
		return piece{}, raft.ErrTimeout
	}
	defer release()
	if offset >= uint64(len(p.body)) {
		s.pending.Remove(id)
		return piece{}, peercall.ErrMalformed
	}
	rest := p.body[offset:]
	more := len(rest) > pieceBytes
	if !more {
		s.pending.Remove(id)
	}
	return piece{more, rest[:min(len(rest), pieceBytes)]}, nil
}
