// Package timing provides the pauses of retry and polling loops: a sleep that a context interrupts, and
// exponential backoff.
package timing

import (
	"context"
	"time"
)

// Sleep waits for d and returns true, or returns false as soon as ctx ends. If both happen at once, as with an
// ended context and d <= 0, it may return either.
func Sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Backoff returns the pause that follows last: twice as long, but at least first and at most limit. A last of
// zero starts the sequence. If first exceeds limit, the result is limit.
func Backoff(last, first, limit time.Duration) time.Duration {
	return min(max(2*last, first), limit)
}
