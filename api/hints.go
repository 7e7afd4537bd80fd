package api

import (
	"context"

	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
)

// Leaders looks up shard leaders, so that clients can send requests directly to them. The router implements it.
// Its methods return node 0 if the leader is this node or is unknown.
type Leaders interface {
	// LeaderOfKey returns the node that leads key's shard, and that shard's range [start, end). An empty end means no upper bound.
	LeaderOfKey(key []byte) (node uint64, start, end []byte)
	LeaderOfLease(id int64) (node uint64)
}

// hints tells clients that ask for it which node leads the shard of their request.
type hints struct {
	// leaders is nil if the server sends no leader hints.
	leaders Leaders
	gate    *gate
}

// addTrailer adds a hint to the trailer of a response if another node leads.
func (h hints) addTrailer(ctx context.Context, req any) {
	if h.leaders == nil || !leaderhint.Asked(ctx) {
		return
	}
	if hint := h.of(ctx, req); hint.Leader != 0 {
		_ = grpc.SetTrailer(ctx, hint.Trailer()) // fails only for a call that is not gRPC
	}
}

func (h hints) of(ctx context.Context, req any) leaderhint.Hint {
	key, lease := leaderhint.Subject(req)
	if lease != 0 {
		return leaderhint.Hint{Leader: h.leaders.LeaderOfLease(lease)}
	}
	if key == "" {
		return leaderhint.Hint{}
	}
	node, start, end := h.leaders.LeaderOfKey([]byte(key))
	if node == 0 {
		return leaderhint.Hint{}
	}
	hint := leaderhint.Hint{Leader: node}
	if users, id, err := h.gate.identify(ctx); err == nil {
		hint.Span = visible(users, id, []byte(key), keys.Span{Start: start, End: end})
	}
	return hint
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
