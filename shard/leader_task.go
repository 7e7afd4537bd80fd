package shard

import (
	"context"
	"sync"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
)

// leaderTask is background work that runs only while this node leads the shard. T is its state for one leadership term.
type leaderTask[T any] struct {
	d *Data
	// life runs the goroutines of all terms.
	life *lifetime.Lifetime

	mu sync.Mutex
	// term is nil unless this node leads, and cancelTerm cancels its context. mu protects both, and the contents of term.
	term       *T
	cancelTerm context.CancelFunc
}

func newLeaderTask[T any](d *Data) leaderTask[T] {
	return leaderTask[T]{d: d, life: lifetime.New(context.Background())}
}

// beginLocked replaces the current term by the result of newTerm, whose context is canceled when that term ends. After
// close, it returns false and starts no term. l.mu must be held.
func (l *leaderTask[T]) beginLocked(newTerm func(ctx context.Context) *T) bool {
	l.endLocked()
	if l.life.Context().Err() != nil {
		return false
	}
	ctx, cancel := context.WithCancel(l.life.Context())
	l.term, l.cancelTerm = newTerm(ctx), cancel
	return true
}

// ended cancels the term's work.
func (l *leaderTask[T]) ended() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.endLocked()
}

// endLocked cancels the term's work. l.mu must be held.
func (l *leaderTask[T]) endLocked() {
	if l.term != nil {
		l.cancelTerm()
		l.term, l.cancelTerm = nil, nil
	}
}

// close ends the term for good, and waits for the goroutines of all terms.
func (l *leaderTask[T]) close() {
	l.life.Cancel(nil)
	l.ended()
	l.life.Stop()
}
