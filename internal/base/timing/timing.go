// Package timing provides the pauses of retry and polling loops: a sleep that a context interrupts, and
// exponential backoff.
package timing

import (
	"cmp"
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

// Backoff is a sequence of pauses that double from First up to Max. If First exceeds Max, every pause is Max. The bounds may
// change between two pauses. It adds no jitter, and is not safe for concurrent use.
type Backoff struct {
	First, Max time.Duration
	last       time.Duration
}

// Next advances the sequence and returns its next pause.
func (b *Backoff) Next() time.Duration {
	b.last = min(cmp.Or(2*b.last, b.First), b.Max)
	return b.last
}

// Last returns the latest result of Next, or 0 at the start of the sequence.
func (b *Backoff) Last() time.Duration { return b.last }

// Reset restarts the sequence.
func (b *Backoff) Reset() { b.last = 0 }

// After returns the pause after a number of consecutive failures, or 0 after none. It is for callers that count the
// failures themselves, and does not advance the sequence.
func (b *Backoff) After(failures int) time.Duration {
	fresh := Backoff{First: b.First, Max: b.Max}
	for ; failures > 0 && fresh.last < b.Max; failures-- {
		fresh.Next()
	}
	return fresh.last
}
