package raft

import (
	"context"
	"errors"
	"sync"
)

// awaited is a set of calls with one waiter.
type awaited struct {
	calls []call
	// done is closed when all calls have an outcome.
	done chan struct{}

	// mu protects the remaining fields. Outcomes that arrive after the waiter has gone are dropped.
	mu       sync.Mutex
	outcomes []Outcome
	left     int
	gone     bool
}

// errPending marks an outcome that has not arrived.
var errPending = errors.New("the command is in flight")

// init prepares n calls.
func (a *awaited) init(n int) {
	a.calls, a.outcomes, a.left, a.done = make([]call, n), make([]Outcome, n), n, make(chan struct{})
	for i := range a.calls {
		a.outcomes[i].Err = errPending
		a.calls[i].settled = func(o Outcome) { a.settle(i, o) }
	}
	if n == 0 {
		close(a.done)
	}
}

func (a *awaited) settle(i int, o Outcome) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.gone {
		return
	}
	a.outcomes[i] = o
	a.left--
	if a.left == 0 {
		close(a.done)
	}
}

// await returns all outcomes. If ctx ends first, it abandons the pending calls, fails them with ctx's cause and counts them.
func (a *awaited) await(ctx context.Context) (outcomes []Outcome, abandoned int) {
	select {
	case <-a.done:
		return a.outcomes, 0
	case <-ctx.Done():
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.gone = true
	for i := range a.outcomes {
		if o := &a.outcomes[i]; errors.Is(o.Err, errPending) {
			a.calls[i].abandoned.Store(true)
			o.Err = context.Cause(ctx)
		}
	}
	return a.outcomes, a.left
}
