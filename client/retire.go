package client

import (
	"context"
	"errors"
)

// retire ends a single session after the release of g, or after a refusal if g is nil. If nothing is in doubt, it removes the
// entry and makes the lease idle. Otherwise it starts a revocation, which outlasts ctx.
//
// Invariant: a session never revokes a lease that has become idle. Its successful revocation stands for that.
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
	s.mu.Unlock()
	if g != nil {
		if removed, _ := s.c.removeOnStream(ctx, &request{c: s.c}, g.key, g.token, r.deadline); !removed {
			go r.run(context.WithoutCancel(ctx), s)
			return r
		}
	}
	renewed := s.life.deadline() - safe(s.ttl)
	s.c.idle.put(sessionLease{id: s.id, ttl: s.ttl, renewed: renewed, kind: s.kind, node: s.node.Load(), reused: true}, s.c.clock())
	s.c.forget(s)
	close(r.done)
	return r
}

// doubt keeps the session's lease from being reused.
func (s *Session) doubt() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.doubted = true
}
