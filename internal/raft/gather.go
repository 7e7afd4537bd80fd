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
	// gathered holds the functions waiting to run. done is closed after they have run. Both are protected by mu.
	gathered []func()
	done     chan struct{}
}

// run runs fn back to back with the functions of concurrent callers, and waits for it. The first caller yields the
// processor so that others can join, and then runs all the functions. fn must not block.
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

// gathering reports whether any functions are waiting to run, so that a new one would join them.
func (g *gatherer) gathering() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.gathered) > 0
}
