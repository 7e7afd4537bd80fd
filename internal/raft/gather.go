package raft

import "sync"

// Dragonboat takes what has been proposed for all shards of a host in one step, which costs one fsync on each
// node and one message to each. But the first proposal begins the step, and the next, microseconds later, waits for the disk.
// Commands that announce numbers come to several shards at the same moment, and their sender waits for the
// last. So their batches are gathered, and proposed one right behind the other. No timer is waited for.

// gatherer runs functions of several goroutines one right behind the other.
type gatherer struct {
	// yield lets the goroutines run that are ready to.
	yield func()

	mu sync.Mutex
	// gathered are the functions that wait, and done is closed when these have run; protected by mu.
	gathered []func()
	done     chan struct{}
}

// run returns when fn has run, together with the functions that came while the first of them yielded. fn must not block.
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

// gathering reports whether a function that came now would run with others.
func (g *gatherer) gathering() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.gathered) > 0
}
