package remote

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/holder"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/shard"
)

const (
	// pieceBytes bounds one message of a response. A larger response is fetched in pieces, so that it fits
	// the transport and does not hold up the other calls on the connection.
	pieceBytes = 2 << 20
	// maxPendingBytes bounds the responses that wait to be fetched, unless there is only one.
	maxPendingBytes = 1 << 30
	// pendingIdle is how long such a response waits for the next fetch.
	pendingIdle = 30 * time.Second
)

// HolderServer answers the calls of Holders.
type HolderServer struct {
	holding      *router.Holding
	pending      holder.Sessions[pendingAnswer]
	pendingBytes atomic.Int64
}

// NewHolderServer returns a server for a node's replicas.
func NewHolderServer(holding *router.Holding) *HolderServer { return &HolderServer{holding: holding} }

// pendingAnswer is a response whose pieces have yet to be fetched.
type pendingAnswer struct {
	s    *HolderServer
	body []byte
}

// Close makes room for other responses.
func (p pendingAnswer) Close() { p.s.pendingBytes.Add(-int64(len(p.body))) }

// serve answers methodHolder and methodPiece. Its error says that the wrapped call was not carried out.
func (s *HolderServer) serve(ctx context.Context, method byte, r *reader) ([]byte, error) {
	shardID := r.uvarint()
	switch {
	case s == nil:
		return nil, raft.ErrNotLeader
	case method == methodPiece:
		return s.piece(r)
	case len(r.rest) == 0:
		return nil, errMalformed
	}
	wrapped := reader{rest: r.rest[1:]}
	if wrapped.uvarint() != shardID {
		return nil, errMalformed
	}
	body, status, err := s.carryOut(ctx, shardID, r.rest[0], &wrapped)
	if err != nil {
		body = failedAnswer(err)
	}
	pieces := uint64(0)
	if size := int64(len(body)); size > pieceBytes {
		if total := s.pendingBytes.Add(size); total > maxPendingBytes && total > size {
			s.pendingBytes.Add(-size)
			body = failedAnswer(raft.ErrTimeout) // a write has been applied, so this must not look like a refusal
		} else {
			pieces, body = s.pending.Add(pendingAnswer{s, body}, pendingIdle), body[:pieceBytes]
		}
	}
	answer := appendStatus(append(make([]byte, 0, 64+len(body)), codeOK), status)
	return append(binary.AppendUvarint(answer, pieces), body...), nil
}

func (s *HolderServer) carryOut(ctx context.Context, shardID uint64, method byte, r *reader) (body []byte, status holder.Status, err error) {
	if method == methodQuery {
		q := new(holder.Query)
		if err := proto.Unmarshal(r.rest, q); err != nil {
			return nil, s.holding.Status(shardID), fmt.Errorf("%w: %w", errMalformed, err)
		}
		a, status, err := s.holding.Query(ctx, shardID, q)
		if err == nil {
			body, err = proto.MarshalOptions{}.MarshalAppend([]byte{codeOK}, a)
		}
		return body, status, err
	}
	call, ok := leaderCalls[method]
	if method == methodWrite {
		call, ok = writeCall, true
	}
	if !ok {
		return nil, s.holding.Status(shardID), fmt.Errorf("%w: method %d", errMalformed, method)
	}
	status, err = s.holding.AtLeader(ctx, shardID, func(ctx context.Context, l router.Leader) error {
		run := call(l, r)
		if err := r.done(); err != nil {
			return err
		}
		body, err = run(ctx, []byte{codeOK})
		return err
	})
	return body, status, err
}

func writeCall(l router.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
	sent, err := shard.CutSent(r.rest)
	r.rest = nil
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		if err != nil {
			return nil, err
		}
		result, err := sent.Deliver(ctx, l)
		if err != nil {
			return nil, err
		}
		return appendWriteResult(dst, result)
	}
}

// piece returns whether more pieces follow, and the one at an offset.
func (s *HolderServer) piece(r *reader) ([]byte, error) {
	id, offset := r.uvarint(), r.uvarint()
	p, release, ok := s.pending.Use(id)
	if !ok {
		return nil, raft.ErrTimeout
	}
	defer release()
	if r.done() != nil || offset >= uint64(len(p.body)) {
		return nil, errMalformed
	}
	rest := p.body[offset:]
	more := len(rest) > pieceBytes
	if !more {
		s.pending.Remove(id)
	}
	return append(appendBool([]byte{codeOK}, more), rest[:min(len(rest), pieceBytes)]...), nil
}
