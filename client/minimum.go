package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// minimum is the server's part in a grant's HoldAtLeast. See docs/design/clients.md#minimum-hold.
type minimum struct {
	// started is set if the server keeps the minimum.
	started bool
	// deferred is the request that has reserved a hold key, until that key is known to have started.
	deferred *latchkeyv1.AcquireRequest
}

func minimumOf(r *latchkeyv1.AcquireRequest, g *latchkeyv1.Grant) minimum {
	if r.GetDeferMinimum() {
		return minimum{deferred: r}
	}
	return minimum{started: r.GetHoldAtLeastMs() > 0 && g.GetHoldAtLeastMs() >= r.GetHoldAtLeastMs()}
}

// rejectsMinimum reports whether a request may succeed without its minimum, as it does during an upgrade.
func rejectsMinimum(r *latchkeyv1.AcquireRequest, err error) bool {
	return r.GetHoldAtLeastMs() > 0 && status.Code(err) == codes.InvalidArgument && strings.Contains(err.Error(), "hold_at_least_ms")
}

// keptByServer reports whether the server has started the minimums of all grants.
func keptByServer(grants []*Grant) bool {
	return !slices.ContainsFunc(grants, func(g *Grant) bool { return !g.minimum.started })
}

// startMinimum repeats a deferred request. After an error, the caller must release the grant.
func (g *Grant) startMinimum(ctx context.Context) error {
	if g.minimum.deferred == nil {
		return nil
	}
	// If the entry is gone, the repeat creates another. Tracking has that swept even if the watch frees the slot meanwhile.
	done := g.track()
	defer done(nil)
	if err := g.Lost(); err != nil {
		return err
	}
	sc := &scope{s: g.s, caller: ctx}
	defer sc.close()
	r := proto.CloneOf(g.minimum.deferred)
	r.DeferMinimum, r.BlockTimeMs = false, 0
	p, m, err := line{slot: g.slot}.ask(sc, r)
	switch {
	case errors.Is(err, ErrNotAcquired), err == nil && p.token != g.token:
		g.end(ErrTaken)
		return g.Lost()
	case err != nil:
		return cmp.Or(sc.cause(), err)
	}
	g.minimum = m
	return nil
}

// deliverLocked records that the caller receives the grants, so that nothing lifts their minimums.
func (s *Session) deliverLocked(grants []*Grant) {
	for _, g := range grants {
		s.delivered = max(s.delivered, g.token)
		g.delivered.Store(max(g.delivered.Load(), g.token))
	}
}

// undelivered reports whether it is certain that no caller relies on a token's minimum. The result is final once the
// token's acquire has failed, or the session is closing.
func (sl *slot) undelivered(token int64) bool { return token > sl.delivered.Load() }

// removeUndelivered deletes the grant's entry and hold key after the acquire has failed.
func (g *Grant) removeUndelivered(ctx context.Context) error {
	defer g.free(true) // startMinimum may have created another entry
	ctx, cancel := context.WithDeadline(ctx, g.s.cleanupDeadline())
	defer cancel()
	kv, err := g.s.c.get(ctx, g.key)
	if kv.GetCreateRevision() != g.token {
		return err
	}
	return g.removeEntry(ctx, kv)
}

// ReleaseDelay returns how long Release would wait for HoldAtLeast. It is 0 if the server keeps the minimum.
func (g *Grant) ReleaseDelay() time.Duration {
	if g.bounds == nil || g.bounds.held.Err() != nil {
		return 0
	}
	return max(time.Until(g.bounds.earliest), 0)
}

// beginClose returns the grants whose minimum the session has to keep. If there are any, it ends all acquires and frees all
// other locks, because the lease cannot be revoked yet.
func (s *Session) beginClose(ctx context.Context) (kept []*Grant) {
	var others []func(context.Context) error
	s.mu.Lock()
	s.closing = true
	for _, sl := range s.slots {
		if g := sl.grant; g != nil && g.ReleaseDelay() > 0 {
			kept = append(kept, g)
		} else {
			others = append(others, func(ctx context.Context) error { return sl.evict(ctx, g) })
		}
	}
	if len(kept) == 0 {
		s.mu.Unlock()
		return nil
	}
	s.acquiring.cancel(ErrClosed)
	s.mu.Unlock()
	for _, g := range kept {
		g.bounds.stopLimit()
		s.start(func() {
			if g.awaitMinimum(s.life) {
				_ = g.evict(s.life, g) // the sweeper retries
			}
		})
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeGrace)
	defer cancel()
	_ = each(others, func(evict func(context.Context) error) error { return evict(ctx) }) // the sweeper retries
	return kept
}

// evict ends a closing session's grant, which may be nil, and deletes the slot's entry. No later grant can own that.
func (sl *slot) evict(ctx context.Context, g *Grant) error {
	if g != nil {
		g.end(ErrClosed)
		defer g.free(true)
	}
	kv, err := sl.s.c.get(ctx, sl.key)
	if kv == nil {
		return err
	}
	return sl.removeEntry(ctx, kv)
}
