// Package workers runs functions on goroutines that have run others before. The stack of a new goroutine
// has to grow for most of what a request does, which often takes longer than the work itself.
package workers

import "sync"

// maxIdle bounds the goroutines of a pool that wait for a function.
const maxIdle = 128

// Pool keeps goroutines whose functions have returned. It bounds nothing else: no function waits for
// another. The zero value is ready, and must be closed. It may be used by several goroutines.
type Pool struct {
	mu sync.Mutex
	// idle has a channel, with room for one task, of each goroutine that waits; the last that came to
	// wait is last. Protected by mu, with closed.
	idle   []chan task
	closed bool
}

// task is a function and who waits for it.
type task struct {
	fn func()
	wg *sync.WaitGroup
}

// Go is wg.Go(fn), on a goroutine that waits if there is one.
func (p *Pool) Go(wg *sync.WaitGroup, fn func()) {
	wg.Add(1)
	p.mu.Lock()
	last := len(p.idle) - 1
	if last < 0 {
		p.mu.Unlock()
		go p.work(task{fn, wg})
		return
	}
	next := p.idle[last]
	p.idle = p.idle[:last]
	p.mu.Unlock()
	next <- task{fn, wg}
}

// work runs a task, and then those that come while the pool keeps the goroutine.
func (p *Pool) work(t task) {
	next := make(chan task, 1)
	for more := true; more; t, more = <-next {
		t.fn()
		p.keep(next)
		t.wg.Done()
	}
}

// keep takes the channel of a goroutine that is about to wait, or closes it.
func (p *Pool) keep(next chan task) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || len(p.idle) == maxIdle {
		close(next)
		return
	}
	p.idle = append(p.idle, next)
}

// Close ends the goroutines that wait, and has the others end with their functions, also those that Go
// starts later. It waits for none.
func (p *Pool) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, next := range p.idle {
		close(next)
	}
	p.idle, p.closed = nil, true
}
