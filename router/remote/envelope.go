package remote

import (
	"context"
	"errors"
	"math"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/router/provider"
)

// wrappedRequest is a call of a data shard for a provider.
type wrappedRequest struct {
	// terms are sent only by meteredMethod.
	terms terms
	call  []byte
}

// wrappedResponse is the response to a wrappedRequest.
type wrappedResponse struct {
	status provider.Status
	// pieces is 0, or the ID under which the provider keeps the response. first is then only its first piece.
	pieces uint64
	// size is the memory that the response needs. Only meteredMethod sends it.
	size  int64
	first []byte
}

// The wrapped call confirms the leadership if it has to. After an error of the envelope itself, that call has had no effect.
var providerMethod = declareForShard(48, "Provider", peercall.AnyNode,
	func(w *peercall.Wire, r *wrappedRequest) { w.Rest(&r.call) },
	func(w *peercall.Wire, r *wrappedResponse) {
		statusFields(w, &r.status)
		w.Uint(&r.pieces)
		w.Rest(&r.first)
	})

func statusFields(w *peercall.Wire, s *provider.Status) {
	w.Nested(func() {
		w.Bool(&s.Serves)
		w.Uint(&s.Leader)
		w.Uint(&s.Term)
		w.Uint(&s.Applied)
		w.Int(&s.Revision)
		w.Int(&s.Resolved)
		w.Uint(&s.AuthEpoch)
		w.Bool(&s.Slow)
	})
}

// pieceRequest asks for the piece at an offset of a large response.
type pieceRequest struct{ id, offset uint64 }

// piece is a part of a large response.
type piece struct {
	more  bool
	bytes []byte
}

var pieceMethod = declareForShard(51, "Piece", peercall.AnyNode,
	func(w *peercall.Wire, r *pieceRequest) {
		w.Uint(&r.id)
		w.Uint(&r.offset)
	},
	func(w *peercall.Wire, p *piece) {
		w.Bool(&p.more)
		w.Rest(&p.bytes)
	})

// envelope is a Mesh that wraps each request in providerMethod.
type envelope struct {
	mesh    peercall.Mesh
	shardID uint64
	note    func(*provider.Status)
}

// Call returns the wrapped call's response, after it has passed on the status.
func (e *envelope) Call(ctx context.Context, node uint64, request []byte) ([]byte, error) {
	response, _, err := e.exchange(ctx, node, providerMethod, wrappedRequest{call: request})
	return response, err
}

// exchange sends a wrapped request, and returns the wrapped call's whole response. size is that of a wrappedResponse.
func (e *envelope) exchange(
	ctx context.Context, node uint64, m *shardMethod[wrappedRequest, wrappedResponse], req wrappedRequest,
) (whole []byte, size int64, _ error) {
	request, err := m.Encode(addressed[wrappedRequest]{e.shardID, req})
	if err != nil {
		return nil, 0, err
	}
	response, err := e.mesh.Call(ctx, node, request)
	if errors.Is(err, peer.ErrUnsent) || errors.Is(err, peer.ErrLost) {
		e.note(nil)
	}
	if err != nil {
		return nil, 0, err
	}
	if peercall.ErrorOf(response) != nil {
		e.note(nil)
		return nil, 0, peer.ErrUnsent // the node is starting, and has not looked at the wrapped call
	}
	resp, err := m.Decode(response)
	if err != nil {
		return nil, 0, peer.ErrLost
	}
	whole, err = e.fetch(ctx, node, resp)
	if err != nil {
		return nil, 0, err
	}
	e.note(&resp.status)
	return whole, resp.size, nil
}

// fetch appends the remaining pieces of a response to its first.
func (e *envelope) fetch(ctx context.Context, node uint64, resp wrappedResponse) ([]byte, error) {
	if resp.pieces == 0 {
		return resp.first, nil
	}
	at := func(ctx context.Context, offset uint64) (piece, error) {
		return pieceMethod.Call(ctx, e.mesh, node, addressed[pieceRequest]{e.shardID, pieceRequest{resp.pieces, offset}})
	}
	whole := append(make([]byte, 0, min(max(resp.size, 0), maxPendingBytes)), resp.first...)
	for {
		next, err := at(ctx, uint64(len(whole)))
		if ctx.Err() != nil {
			// An offset beyond the end makes the provider drop the response. If this fails, the response expires.
			dropping, cancel := context.WithTimeout(context.WithoutCancel(ctx), dropTimeout)
			_, _ = at(dropping, math.MaxUint64)
			cancel()
			return nil, context.Cause(ctx)
		}
		if err != nil {
			return nil, peer.ErrLost // the wrapped call has been carried out
		}
		whole = append(whole, next.bytes...)
		if !next.more {
			return whole, nil
		}
	}
}
