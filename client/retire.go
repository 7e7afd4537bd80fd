package client

import (
	"context"
	"errors"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// retire ends a single session after the release of g, or after a refusal if g is nil. If nothing is in doubt, it removes the
// entry and makes the lease idle. Otherwise it starts a revocation, which outlasts ctx.
//
// Invariant: a session never revokes a lease that has become idle. To ensure that, retire records a successful revocation.
func (s *Session) retire(ctx context.Context, g *Grant) *revocation {
	sound := s.sole && (g == nil || errors.Is(g.ended(), ErrReleased))
	s.mu.Lock()
	sound = sound && !s.closing && !s.doubted && s.life.Context.Err() == nil
	s.endLocked()
	if !sound {
		defer s.mu.Unlock()
		return s.startRevokingLocked(context.WithoutCancel(ctx))
	}
	r := &revocation{deadline: s.cleanupDeadline(), done: make(chan struct{})}
	s.revocation = r
	checked := s.block != nil
	s.mu.Unlock()
	if g != nil && !g.removeOnce(ctx, r.deadline, checked) {
		go r.run(context.WithoutCancel(ctx), s)
		return r
	}
	renewed := s.life.deadline() - safe(s.ttl)
	s.c.idle.put(sessionLease{id: s.id, ttl: s.ttl, renewed: renewed, kind: s.kind, node: s.node.Load(), reused: true}, s.c.clock())
	s.c.forget(s)
	close(r.done)
	return r
}

// removeOnce makes one attempt to remove the grant's entry, and reports whether the lease is fit for reuse.
// If checked is set, it also finds out whether someone else has removed the entry.
func (g *Grant) removeOnce(ctx context.Context, deadline time.Time, checked bool) bool {
	s, r := g.s, &request{c: g.s.c}
	if !checked {
		removed, _ := r.removeOnStream(ctx, g.key, g.token, deadline)
		return removed
	}
	release := &latchkeyv1.ReleaseRequest{LockKey: g.name, ClientId: g.client, FencingToken: g.token, SessionId: int64(s.id)}
	result, err := r.releaseOnStream(ctx, &latchkeyv1.Call{Request: &latchkeyv1.Call_Release{Release: release}}, g.key, deadline)
	held := result.GetRelease().GetHeld()
	// A lease that has expired since the end of the work is no loss.
	revoked := reasonOf(err) == latchkeyv1.ReasonSessionNotFound && s.life.left() > 0
	g.wasTaken.Store(err == nil && !held || revoked)
	return held
}

// doubt keeps the session's lease from being reused.
func (s *Session) doubt() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.doubted = true
}
