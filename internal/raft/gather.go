package raft

import "sync"

// Dragonboat handles the pending proposals of a host's shards in one step, which costs one fsync and one message per
// node. But the first proposal starts the step, so one that arrives microseconds later waits for an extra fsync. The
// batches of a turn (turns.go), and those with a transaction's announcing commands (announce.go), are therefore
// gathered, without a timer, and proposed back to back.

// gatherer collects functions from concurrent goroutines and runs them back to back.
type gatherer struct {
	// yield lets other runnable goroutines run.
	yield func()

	mu sync.Mutex
	// gathered holds the functions waiting to run. done is closed after they have run. Both are protected by mu.
	gathered []func()
	done     chan struct{}
}

// run runs fn back to back with the functions of concurrent callers, and waits for it. They run when the expected number
// has gathered, or after the first caller has yielded the processor. fn must not block.
func (g *gatherer) run(expected int, fn func()) {
	g.mu.Lock()
	if len(g.gathered) == 0 {
		g.done = make(chan struct{})
	}
	g.gathered = append(g.gathered, fn)
	done, n := g.done, len(g.gathered)
	g.mu.Unlock()
	switch {
	case n >= expected:
		g.flush(done)
	case n == 1:
		g.yield()
		g.flush(done)
	}
	<-done
}

// flush runs the functions that wait for done, unless another caller has taken them.
func (g *gatherer) flush(done chan struct{}) {
	g.mu.Lock()
	if g.done != done {
		g.mu.Unlock()
		return
	}
	all := g.gathered
	g.gathered, g.done = nil, nil
	g.mu.Unlock()
	defer close(done)
	for _, fn := range all {
		fn()
	}
}
