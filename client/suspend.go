package client

import (
	"slices"
	"sync"
	"time"
)

// checkInterval bounds how late Done is closed after a system suspend, which Go's timers do not count.
const checkInterval = 100 * time.Millisecond

// suspendCheck corrects the timers of lifetimes after a suspend. It needs one timer and one reading of the clock
// per checkInterval for all of them.
type suspendCheck struct {
	clock clock

	// mu protects lifetimes. It is acquired before a lifetime's.
	mu sync.Mutex
	// Invariant: one call of run is pending unless lifetimes is empty.
	lifetimes []*lifetime
}

// add has a lifetime checked until it ends.
func (c *suspendCheck) add(l *lifetime) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lifetimes = append(c.lifetimes, l); len(c.lifetimes) == 1 {
		time.AfterFunc(checkInterval, c.run)
	}
}

func (c *suspendCheck) run() {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := c.clock() + checkInterval
	c.lifetimes = slices.DeleteFunc(c.lifetimes, func(l *lifetime) bool {
		if l.endsBy(next) {
			l.check()
		}
		return l.Context.Err() != nil
	})
	if len(c.lifetimes) > 0 {
		time.AfterFunc(checkInterval, c.run)
	}
}
