package callmux

import (
	"slices"
	"sync"
	"time"
)

// trimInterval is how long a worker stays without work, to within a factor of two.
const trimInterval = time.Second

// workers reuses goroutines, because growing a new stack costs about as much as a call. It takes the most recently
// used one, since the collector shrinks idle stacks. The node's budgets bound the busy ones.
type workers struct {
	running sync.WaitGroup

	mu   sync.Mutex
	idle []chan func()
	// unused is the lowest length of idle since trimmer started. trimmer is nil while idle is empty.
	unused  int
	trimmer *time.Timer
	closed  bool
}

func (w *workers) start(job func()) {
	w.mu.Lock()
	last := len(w.idle) - 1
	if last < 0 {
		w.mu.Unlock()
		next := make(chan func(), 1)
		next <- job
		w.running.Go(func() { w.work(next) })
		return
	}
	next := w.idle[last]
	w.idle, w.unused = w.idle[:last], min(w.unused, last)
	w.mu.Unlock()
	next <- job
}

func (w *workers) work(next chan func()) {
	for job := range next {
		job()
		if !w.rest(next) {
			return
		}
	}
}

// rest makes a worker available, unless the pool is closed.
func (w *workers) rest(next chan func()) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return false
	}
	w.idle = append(w.idle, next)
	if w.trimmer == nil {
		w.trimmer = time.AfterFunc(trimInterval, w.trim)
	}
	return true
}

// trim ends the workers that have been idle since the last trim.
func (w *workers) trim() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.endLocked(w.unused)
	if len(w.idle) == 0 {
		w.trimmer = nil
	} else {
		w.trimmer.Reset(trimInterval)
	}
}

func (w *workers) endLocked(oldest int) {
	for _, next := range w.idle[:oldest] {
		close(next)
	}
	w.idle = slices.Delete(w.idle, 0, oldest)
	w.unused = len(w.idle)
}

func (w *workers) close() {
	w.mu.Lock()
	w.closed = true
	if w.trimmer != nil {
		w.trimmer.Stop()
	}
	w.endLocked(len(w.idle))
	w.mu.Unlock()
	w.running.Wait()
}
