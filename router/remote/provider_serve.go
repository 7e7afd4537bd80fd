package remote

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/provider"
	"github.com/latchkey-db/latchkey/shard"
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

// ProviderServer answers the calls of Providers.
type ProviderServer struct {
	// methods points to the table of methods. A direct reference would be an initialization cycle.
	methods      *[256]method
	providing    *router.Providing
	budgets      *budget.Set
	pending      provider.Sessions[pendingAnswer]
	pendingBytes atomic.Int64
}

// NewProviderServer returns a server for a node's replicas.
func NewProviderServer(providing *router.Providing, budgets *budget.Set) *ProviderServer {
	return &ProviderServer{methods: &methods, providing: providing, budgets: budgets}
}

// pendingAnswer is a response whose pieces have yet to be fetched.
type pendingAnswer struct {
	s     *ProviderServer
	body  []byte
	meter *budget.Meter
}

// Close makes room for other responses.
func (p pendingAnswer) Close() {
	p.s.pendingBytes.Add(-int64(len(p.body)))
	p.meter.Release()
}

// providerMethod returns the row of a method that Server.Provider serves.
func providerMethod(number byte) method {
	return method{node: func(s *Server, ctx context.Context, r *reader) ([]byte, error) {
		return s.Provider.serve(ctx, number, r)
	}}
}

// serve answers methodProvider, methodMetered and methodPiece. Its error says that the wrapped call was not carried out.
func (s *ProviderServer) serve(ctx context.Context, method byte, r *reader) ([]byte, error) {
	shardID := r.uvarint()
	var m *budget.Meter
	switch {
	case s == nil:
		return nil, raft.ErrNotLeader
	case method == methodPiece:
		return s.piece(r)
	case method == methodMetered:
		ctx, m = s.cutTerms(ctx, r)
	}
	if r.bad || len(r.rest) == 0 {
		return nil, errMalformed
	}
	wrapped := reader{rest: r.rest[1:]}
	if wrapped.uvarint() != shardID {
		return nil, errMalformed
	}
	var body []byte
	var status provider.Status
	err := m.Run(ctx, func() (err error) {
		body, status, err = s.carryOut(ctx, shardID, r.rest[0], new(wrapped))
		return err
	})
	if err != nil {
		body = failedAnswer(err)
	}
	var size []byte
	if m != nil {
		size = binary.AppendVarint(nil, m.Wanted())
	}
	pieces, body := s.divide(ctx, body, m)
	answer := appendStatus(append(make([]byte, 0, 96+len(body)), codeOK), status)
	return append(append(binary.AppendUvarint(answer, pieces), size...), body...), nil
}

// divide returns the ID of a response's remaining pieces or 0, and its first piece. It takes over m, which may be nil.
func (s *ProviderServer) divide(ctx context.Context, body []byte, m *budget.Meter) (pieces uint64, first []byte) {
	size := int64(len(body))
	if size <= pieceBytes {
		m.Release()
		return 0, body
	}
	p := pendingAnswer{s, body, m}
	if total := s.pendingBytes.Add(size); m == nil && total > maxPendingBytes && total > size || ctx.Err() != nil {
		p.Close()
		return 0, failedAnswer(raft.ErrTimeout) // a write has been applied, so this must not look like a refusal
	}
	idle := pendingIdle
	if m != nil {
		idle = meteredIdle
	}
	// The first piece is short, because a gateway that gives up before it knows the ID cannot drop the response.
	return s.pending.Add(p, idle), body[:1]
}

func (s *ProviderServer) carryOut(ctx context.Context, shardID uint64, method byte, r *reader) (body []byte, status provider.Status, err error) {
	if method == methodQuery {
		q := new(provider.Query)
		if err := proto.Unmarshal(r.rest, q); err != nil {
			return nil, s.providing.Status(shardID), fmt.Errorf("%w: %w", errMalformed, err)
		}
		a, status, err := s.providing.Query(ctx, shardID, q)
		if err == nil {
			body, err = proto.MarshalOptions{}.MarshalAppend([]byte{codeOK}, a)
		}
		return body, status, err
	}
	call := s.methods[method].wrapped
	if call == nil {
		return nil, s.providing.Status(shardID), unknownMethod(method)
	}
	status, err = s.providing.CallLeader(ctx, shardID, func(ctx context.Context, l leader.Leader) error {
		run := call(l, r)
		if err := r.done(); err != nil {
			return err
		}
		body, err = run(ctx, []byte{codeOK})
		return err
	})
	return body, status, err
}

func serveWrite(l leader.Leader, r *reader) action {
	sent, err := shard.CutCommand(r.rest)
	r.rest = nil
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		if err != nil {
			return nil, err
		}
		o := l.Write(ctx, []shard.Command{sent}, shard.MayWait)[0]
		if o.Err != nil {
			return nil, o.Err
		}
		return appendWriteResult(dst, o.Result)
	}
}

// piece returns whether more pieces follow, and the one at an offset.
func (s *ProviderServer) piece(r *reader) ([]byte, error) {
	id, offset := r.uvarint(), r.uvarint()
	p, release, ok := s.pending.Use(id)
	if !ok {
		return nil, raft.ErrTimeout
	}
	defer release()
	if r.done() != nil || offset >= uint64(len(p.body)) {
		s.pending.Remove(id)
		return nil, errMalformed
	}
	rest := p.body[offset:]
	more := len(rest) > pieceBytes
	if !more {
		s.pending.Remove(id)
	}
	return append(appendBool([]byte{codeOK}, more), rest[:min(len(rest), pieceBytes)]...), nil
}
