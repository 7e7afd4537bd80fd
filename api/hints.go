package api

import (
	"context"

	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/api/clientconn"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
	"github.com/latchkey-db/latchkey/keyspace"
)

// hints tells clients that ask for it which node they should call for the shard of their request.
type hints struct {
	routes Routes
	gate   *keyspace.Gate
}

// addTrailer adds a hint to the trailer of a response if it names another node.
func (h hints) addTrailer(ctx context.Context, req any) {
	if !leaderhint.Asked(ctx) {
		return
	}
	if hint := h.of(ctx, req); hint.Leader != 0 {
		_ = grpc.SetTrailer(ctx, hint.Trailer()) // fails only for a call that is not gRPC
	}
}

func (h hints) of(ctx context.Context, req any) leaderhint.Hint {
	key, lease := leaderhint.Subject(req)
	var conn string
	if c := clientconn.OfCall(ctx); c != nil {
		conn = c.Name()
	}
	if lease != 0 {
		return leaderhint.Hint{Leader: h.routes.NodeForLease(lease, conn)}
	}
	if key == "" {
		return leaderhint.Hint{}
	}
	node := h.routes.NodeForKey([]byte(key), conn)
	if node == 0 {
		return leaderhint.Hint{}
	}
	return leaderhint.Hint{Leader: node, Span: h.spanOf(ctx, []byte(key))}
}

// spanOf returns the keys around key that its shard owns and the caller may read, or nil.
func (h hints) spanOf(ctx context.Context, key []byte) *leaderhint.Span {
	users, id, err := h.gate.Identify(ctx)
	if err != nil {
		return nil
	}
	return visible(users, id, key, h.routes.SpanOfKey(key))
}

// visible returns the part of a shard around key that the caller may read, or nil. Shard borders are
// often other users' keys.
func visible(users *auth.State, id auth.Identity, key []byte, shard keys.Span) *leaderhint.Span {
	candidates := []keys.Span{shard}
	// If the caller may not read the whole shard, fall back to the range around key that it may write. That is usually readable.
	writable, _ := users.Writable(id)
	for _, s := range writable {
		if s.Contains(key) {
			candidates = append(candidates, s.Intersect(shard))
		}
	}
	for _, s := range candidates {
		first := s.Start
		if len(first) == 0 {
			first = []byte{0} // the empty key does not exist
		}
		if users.Read(id, first, s.RangeEnd()) == nil {
			return &leaderhint.Span{Start: string(s.Start), End: string(s.End)}
		}
	}
	return nil
}
