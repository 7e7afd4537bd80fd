package client

import (
	"context"
	"sync"
	"time"
)

// lifetime is a context that ends before a lease can have ended. It counts from when the
// renewal that was answered last was sent: the server counts from when that arrived, which was
// later.
//
// A process that was stopped past the end finds the context ended as soon as it looks at
// Err or Done, even before the timer has had its turn. Contexts that are derived from it end
// with the timer.
type lifetime struct {
	context.Context //nolint:containedctx // it is one
	cancel          context.CancelCauseFunc
	clock           clock
	// resumed gets a signal after a system suspend.
	resumed chan struct{}

	mu sync.Mutex
	// until is when the lease may have ended, by the clock, and timer fires then. Protected
	// by mu.
	until time.Duration
	timer *time.Timer
}

// newLifetime returns one that lasts for a lease that was granted or renewed by a request
// sent at a time, with a time to live.
func newLifetime(c *suspendCheck, sent, ttl time.Duration) *lifetime {
	ctx, cancel := context.WithCancelCause(context.Background())
	l := &lifetime{Context: ctx, cancel: cancel, clock: c.clock, resumed: make(chan struct{}, 1), until: sent + safe(ttl)}
	l.mu.Lock()
	l.timer = time.AfterFunc(l.until-l.clock(), l.check)
	l.mu.Unlock()
	c.add(l)
	return l
}

// marginParts is how many parts of a time to live there are, of which one is left out: the
// clocks of this process and of the server may run at different rates, by far less.
const marginParts = 20

// safe is how long a lease with a time to live certainly lasts.
func safe(ttl time.Duration) time.Duration { return ttl - ttl/marginParts }

// renewed takes note of a renewal that has been answered. It does not revive what has
// ended.
func (l *lifetime) renewed(sent, ttl time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.Context.Err() != nil || l.clock() >= l.until {
		return
	}
	l.until = max(l.until, sent+safe(ttl))
}

// check ends the context if it is time, and otherwise sets the timer by the clock.
func (l *lifetime) check() {
	l.mu.Lock()
	defer l.mu.Unlock()
	left := l.until - l.clock()
	if left <= 0 || l.Context.Err() != nil {
		l.cancel(ErrExpired)
		return
	}
	l.timer.Reset(left)
}

// end ends the context for a reason.
func (l *lifetime) end(cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timer.Stop()
	l.cancel(cause)
}

// left returns for how long the lease certainly lasts, without another renewal.
func (l *lifetime) left() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.until - l.clock()
}

// deadline returns when the lease may have ended, by the clock.
func (l *lifetime) deadline() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.until
}

// Err returns nil while the lease certainly lasts.
func (l *lifetime) Err() error {
	if l.left() <= 0 {
		l.end(ErrExpired)
	}
	return l.Context.Err()
}

// cause is like Err, but returns the reason.
func (l *lifetime) cause() error {
	if l.Err() == nil {
		return nil
	}
	return context.Cause(l.Context)
}

// Done is closed when the lease may have ended.
func (l *lifetime) Done() <-chan struct{} {
	_ = l.Err() // closes it if it is time
	return l.Context.Done()
}
