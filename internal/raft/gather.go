package raft

import "sync"

// Dragonboat handles the pending proposals of a host's shards in one step, which costs one fsync and one message per
// node. But the first proposal starts the step, so one that arrives microseconds later waits for an extra fsync. A
// transaction's announcing commands (announce.go) reach several shards at once, and their sender waits for the slowest.
// Their batches are therefore gathered, without a timer, and proposed back to back.

// gatherer collects functions from concurrent goroutines and runs them back to back.
type gatherer struct {
	// yield lets other runnable goroutines run.
	yield func()

	mu sync.Mutex
	// gathered are the functions that wait, and done is closed when these have run; protected by mu.
	gathered []func()
	done     chan struct{}
}

// run returns after fn has run. The first caller yields, and then runs all functions added meanwhile. fn must not block.
func (g *gatherer) run(fn func()) {
	g.mu.Lock()
	first := len(g.gathered) == 0
	if first {
		g.done = make(chan struct{})
	}
	g.gathered = append(g.gathered, fn)
	done := g.done
	g.mu.Unlock()
	if !first {
		<-done
		return
	}
	defer close(done)
	g.yield()
	g.mu.Lock()
	all := g.gathered
	g.gathered = nil
	g.mu.Unlock()
	for _, fn := range all {
		fn()
	}
}

// gathering reports whether a call of run would now join functions that are already waiting.
func (g *gatherer) gathering() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.gathered) > 0
}
