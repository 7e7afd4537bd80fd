package client

import (
	"context"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"time"
)

// Close fails all acquires, and cancels the context of every holder and leader with ErrClosed. It releases no lock
// that the program may still use:
//
//   - The lock of Do, TryDo, Lead or a callback of Elect is renewed until that function returns, and is then released.
//     Close waits for that until the deadline of ctx, or else for one TTL. It then returns an error, and the renewals continue.
//     If such a function calls Close, it waits for none of them.
//   - Any other grant is renewed until Grant.Release, Session.Close or Candidate.Close, or until the process exits.
//     Close does not wait for that.
//
// Close closes the other sessions as Session.Close does. It also closes the connections of NewRouting, but not an etcd
// client that was passed in. The connections of Dial close after the last lease has ended.
func (c *Client) Close(ctx context.Context) error {
	c.mu.Lock()
	c.closers++
	c.markClosed(ErrClosed)
	sessions := slices.Collect(maps.Keys(c.sessions))
	c.mu.Unlock()
	defer c.finish(func() { c.closers-- })
	if l := c.listener.Load(); l != nil {
		defer l.flush()
	}
	if c.routes != nil {
		defer c.routes.members.close()
	}
	caller, inside := debug.Stack(), false
	blocks := make(map[*Session]*block)
	for _, s := range sessions {
		if b := s.stopHolders(); b != nil {
			blocks[s], inside = b, inside || b.runsIn(caller)
		}
	}
	return each(sessions, func(s *Session) error {
		if b := blocks[s]; b != nil {
			if inside {
				return nil
			}
			if err := b.await(ctx); err != nil {
				return err
			}
		} else if s.outlivesClient.Load() {
			return s.drain(ctx)
		}
		return s.Close(ctx)
	})
}

// stopHolders ends the acquires of a closed client's session, tells its holders to stop, and returns its block. Without a block,
// the session outlives the client if the program may still use its lease.
func (s *Session) stopHolders() *block {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closing = true
	grants := s.grantsLocked()
	for _, g := range grants {
		g.currentTenure() // its notice keeps ErrClosed as the first cause
	}
	s.notice.cancel(ErrClosed)
	if s.block != nil {
		s.block.stop(ErrClosed)
		return s.block
	}
	if s.closed || len(grants) == 0 && !s.exposed.Load() || s.outlivesClient.Swap(true) {
		return nil
	}
	for _, g := range grants {
		go s.warnUntil(g.context(), nil, g.name)
	}
	if len(grants) == 0 {
		go s.warnUntil(s.life, nil, fmt.Sprintf("session %x", int64(s.id)))
	}
	return nil
}

func (s *Session) grantsLocked() (grants []*Grant) {
	for _, sl := range s.slots {
		if sl.grant != nil {
			grants = append(grants, sl.grant)
		}
	}
	return grants
}

// drain removes the waiters' entries of a session that outlives its client. It then waits for the minimums that the server does
// not keep, because the process may exit next.
func (s *Session) drain(ctx context.Context) error {
	s.mu.Lock()
	grants := s.grantsLocked()
	waiters := slices.DeleteFunc(slices.Collect(maps.Values(s.slots)), func(sl *slot) bool { return sl.grant != nil })
	s.mu.Unlock()
	evicting, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeGrace)
	defer cancel()
	_ = each(waiters, func(sl *slot) error { return sl.evict(evicting, nil) }) // the sweeper retries
	return each(grants, func(g *Grant) error {
		if report := g.report.Load(); report != nil {
			report.stopExpecting()
		}
		if g.ReleaseDelay() > 0 && !g.awaitMinimum(ctx) {
			return context.Cause(ctx)
		}
		return nil
	})
}

// discardIfDrained closes a session that has outlived its client, once the program cannot use its lease any more.
func (s *Session) discardIfDrained() {
	if !s.outlivesClient.Load() || s.exposed.Load() {
		return
	}
	s.mu.Lock()
	drained := len(s.grantsLocked()) == 0
	s.mu.Unlock()
	if drained {
		s.discard()
	}
}

// closeGrace is how long Close waits if its context has already ended.
const closeGrace = 2 * time.Second

// Close cancels the contexts of all grants and then revokes the lease, which releases the locks. If a grant has a
// ReleaseDelay, Close ends everything else and waits for that. It continues in the background if ctx ends meanwhile.
//
// An error means that the revocation is not confirmed yet. It continues in the background, and the lease
// expires after its TTL at the latest. If ctx has already ended, Close still waits for up to two seconds,
// because a program often exits right after a deferred Close. That wait ends when the lease may have expired.
func (s *Session) Close(ctx context.Context) error {
	return afterMinimum(ctx, s.closeNow, s.beginClose(ctx)...)
}

func (s *Session) closeNow(ctx context.Context) error {
	return s.awaitRevocation(ctx, s.startRevoking(context.WithoutCancel(ctx)))
}

func (s *Session) awaitRevocation(ctx context.Context, r *revocation) error {
	select {
	case <-r.done:
		return r.err
	default:
	}
	ctx, cancel := s.withGrace(ctx)
	defer cancel()
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// discard closes a session that has no grant, in the background. After an error, the lease expires.
func (s *Session) discard() { s.startRevoking(context.Background()) }

// revocation is an attempt to revoke a session's lease.
type revocation struct {
	// deadline ends the attempt.
	deadline time.Time
	// lift also deletes the hold keys that are in doubt. It is nil if there are none.
	lift *lift
	// done is closed after err is set.
	done chan struct{}
	err  error
}

func (r *revocation) failed() bool {
	select {
	case <-r.done:
		return r.err != nil
	default:
		return false
	}
}

// startRevoking ends the session. It starts a revocation, unless one is in flight or has succeeded.
func (s *Session) startRevoking(ctx context.Context) *revocation {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endLocked()
	return s.startRevokingLocked(ctx)
}

func (s *Session) endLocked() {
	s.closed, s.closing = true, true
	for _, sl := range s.slots {
		if sl.grant != nil {
			sl.grant.bounds.stopLimit()
		}
	}
	s.life.end(ErrClosed)
}

func (s *Session) startRevokingLocked(ctx context.Context) *revocation {
	if lift := s.liftLocked(); s.revocation == nil || s.revocation.failed() || s.revocation.lift != lift {
		s.revocation = &revocation{deadline: s.cleanupDeadline(), lift: lift, done: make(chan struct{})}
		go s.revocation.run(ctx, s)
	}
	return s.revocation
}

func (r *revocation) run(ctx context.Context, s *Session) {
	defer close(r.done)
	s.running.Wait()
	limited, cancel := context.WithDeadline(ctx, r.deadline)
	defer cancel()
	if r.lift == nil {
		r.err = s.revoke(limited)
		s.c.forget(s)
		return
	}
	r.err = r.lift.attempt(limited)
	if r.err != nil {
		r.lift.persisting.Do(func() { go r.lift.persist(ctx, r.err) })
	}
}

// withGrace returns ctx, or a context that lasts for closeGrace if ctx has already ended.
func (s *Session) withGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Err() == nil {
		return ctx, func() {}
	}
	return context.WithTimeoutCause(context.WithoutCancel(ctx), min(closeGrace, s.Left()), context.Cause(ctx))
}

// afterEnd forgets a session whose life has ended, unless its lease or its hold keys still need the client.
func (s *Session) afterEnd() {
	s.mu.Lock()
	closed := s.closed
	lifting := !closed && s.liftLocked() != nil
	s.mu.Unlock()
	expiry := s.Left() + s.ttl - safe(s.ttl)
	switch {
	case closed: // its revocation does that
	case lifting:
		time.AfterFunc(expiry, s.discard)
	case s.outlivesClient.Load(): // a release may still come
		time.AfterFunc(expiry, func() { s.c.forget(s) })
	default:
		s.c.forget(s)
	}
}
