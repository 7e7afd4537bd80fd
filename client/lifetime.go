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

	suspend *suspendCheck

	// mu protects the remaining fields.
	mu sync.Mutex
	// until is when the lease may have ended, by the clock. timer fires then, or at the reminder's time.
	until time.Duration
	timer *time.Timer
	// reminder is nil once it has been called.
	reminder func()
	remindAt time.Duration
	// ended is called after the end. It may be nil.
	ended func()
}

// newLifetime returns one that lasts for a lease that was granted or renewed by a request
// sent at a time, with a time to live. The caller must start it.
func newLifetime(c *suspendCheck, sent, ttl time.Duration) *lifetime {
	ctx, cancel := context.WithCancelCause(context.Background())
	return &lifetime{Context: ctx, cancel: cancel, clock: c.clock, suspend: c, resumed: make(chan struct{}, 1), until: sent + safe(ttl)}
}

// start sets the timer. It has reminder called at a time unless the lifetime ends sooner, and ended after the end, each on a
// new goroutine. Both may be nil.
func (l *lifetime) start(now, remindAt time.Duration, reminder, ended func()) {
	l.suspend.add(l)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reminder, l.remindAt, l.ended = reminder, remindAt, ended
	l.timer = time.AfterFunc(l.nextCheckLocked()-now, l.check)
	if l.Context.Err() != nil {
		l.finishLocked()
	}
}

func (l *lifetime) nextCheckLocked() time.Duration {
	if l.reminder != nil {
		return min(l.remindAt, l.until)
	}
	return l.until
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

// check ends the context or calls the reminder if it is time, and sets the timer by the clock.
func (l *lifetime) check() {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.clock()
	if now >= l.until {
		l.endLocked(ErrExpired)
	}
	if l.Context.Err() != nil || l.timer == nil {
		return
	}
	if l.reminder != nil && now >= l.remindAt {
		go l.reminder()
		l.reminder = nil
	}
	l.timer.Reset(l.nextCheckLocked() - now)
}

// end ends the context for a reason.
func (l *lifetime) end(cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.endLocked(cause)
}

func (l *lifetime) endLocked(cause error) {
	if l.Context.Err() != nil {
		return
	}
	l.cancel(cause)
	if l.timer != nil { // otherwise start finishes
		l.finishLocked()
	}
}

func (l *lifetime) finishLocked() {
	l.timer.Stop()
	go func() {
		l.suspend.remove(l)
		if l.ended != nil {
			l.ended()
		}
	}()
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
