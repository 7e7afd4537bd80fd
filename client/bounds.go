package client

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// HoldAtMost gives the lock up d after its grant, for work that may hang. The grant ends with ErrHoldLimit before the
// release is sent. The release does not wait for the work, so fence its writes. Zero means no limit.
func HoldAtMost(d time.Duration) Option { return func(o *options) { o.hold.most = d } }

// HoldAtLeast keeps the lock unavailable for at least d after its grant, however the holder ends, so that a short periodic
// job does not run again on a host whose clock is late. d must not exceed HoldAtMost.
//
// On etcd, in a clientv3 namespace and above 365 days, the client keeps the minimum itself: Release and
// Close wait for the remainder, unless the lock is lost.
func HoldAtLeast(d time.Duration) Option { return func(o *options) { o.hold.least = d } }

// holdTimes are the requested bounds on a hold. Zero means unbounded.
type holdTimes struct{ least, most time.Duration }

func (h holdTimes) validate() error {
	switch {
	case h.least < 0:
		return fmt.Errorf("%w: HoldAtLeast(%v) must not be negative", ErrOption, h.least)
	case h.most < 0:
		return fmt.Errorf("%w: HoldAtMost(%v) must not be negative", ErrOption, h.most)
	case h.most > 0 && h.most < h.least:
		return fmt.Errorf("%w: HoldAtLeast(%v) must not exceed HoldAtMost(%v)", ErrOption, h.least, h.most)
	}
	return nil
}

// maxMinimum is the longest minimum that the server keeps.
const maxMinimum = 365 * 24 * time.Hour

// bounds are those of a grant.
type bounds struct {
	// earliest ends the minimum that the client has to keep.
	earliest time.Time
	// limit is nil without HoldAtMost.
	limit *time.Timer
	// held is the context of the grant's group, or else its own. The minimum ends with it.
	held *held
}

// bound starts the bounds of grants that the caller has not seen yet. At the limit it cancels their common context
// before any release. It refuses a minimum that a concurrent Close would lift, or not wait for.
func (s *Session) bound(h holdTimes, common func() *held, grants ...*Grant) error {
	if h == (holdTimes{}) {
		return nil
	}
	if h.least > maxMinimum {
		s.c.etcd.GetLogger().Sugar().Warnw("HoldAtLeast exceeds the server's limit of 365 days, so Release and Close wait for it",
			"lock", grants[0].name, "minimum", h.least)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing && h.least > 0 {
		return cmp.Or(s.life.cause(), ErrClosed)
	}
	if h.least > 0 {
		s.deliverLocked(grants)
	}
	if keptByServer(grants) {
		h.least = 0
		if h.most == 0 {
			return nil
		}
	}
	now := time.Now()
	for _, g := range grants {
		g.bounds = &bounds{earliest: now.Add(h.least), held: common()}
		if h.most > 0 {
			g.bounds.limit = time.AfterFunc(h.most, func() {
				_ = s.life.Err() // after a pause, the lease may have ended too
				g.bounds.held.cancel(ErrHoldLimit)
				_ = g.release(context.Background(), ErrHoldLimit) // after an error, the release continues in the background
			})
		}
	}
	return nil
}

// stopLimit does nothing if b is nil.
func (b *bounds) stopLimit() {
	if b != nil && b.limit != nil {
		b.limit.Stop()
	}
}

// awaitMinimum waits until a bounded grant may be released or has ended. It returns false if ctx ends first.
func (g *Grant) awaitMinimum(ctx context.Context) bool {
	left := time.Until(g.bounds.earliest)
	if left <= 0 {
		return true
	}
	ctx, cancel := bounded(ctx, g.bounds.held)
	defer cancel()
	return timing.Sleep(ctx, left) || g.bounds.held.Err() != nil
}

// afterMinimum calls end when the bounded grants may be released. If ctx ends first, it returns the cause and continues
// in the background.
func afterMinimum(ctx context.Context, end func(context.Context) error, grants ...*Grant) error {
	for _, g := range grants {
		g.bounds.stopLimit() // so that equal bounds do not end in a loss
	}
	for _, g := range grants {
		if !g.awaitMinimum(ctx) {
			go func() { _ = afterMinimum(context.WithoutCancel(ctx), end, grants...) }() // end retries by itself
			return context.Cause(ctx)
		}
	}
	return end(ctx)
}
