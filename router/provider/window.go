package provider

import (
	"cmp"
	"context"
	"sync"
	"time"
)

const (
	// windowBatches is the number of batches in flight from which the next one waits.
	windowBatches = 2
	// maxWindowWait bounds that wait.
	maxWindowWait = 100 * time.Millisecond
	// floorPeriod is how long the lowest latency counts at least. It counts for at most twice as long.
	floorPeriod = 30 * time.Second
)

// Window lets a batch of writes grow while earlier ones are in flight, if the latency comes from queueing and not from
// distance. The zero value is ready, and is safe for concurrent use. See docs/design/remote-shards.md#batches.
type Window struct {
	// mu protects the fields below.
	mu       sync.Mutex
	inFlight int
	// freed, if not nil, is closed when the window has room.
	freed chan struct{}
	// recent is a moving average of the batches' latencies, or 0 before the first.
	recent time.Duration
	// floors are the lowest latencies in the period that began at since, and in the one before.
	floors [2]time.Duration
	since  time.Time
}

// Enter waits until the window has room, full is closed, ctx ends or the queueing delay has passed. It then counts a batch
// as in flight until Leave.
func (w *Window) Enter(ctx context.Context, full <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if wait := min(w.queueingLocked(), maxWindowWait); w.inFlight >= windowBatches && wait > 0 {
		if w.freed == nil {
			w.freed = make(chan struct{})
		}
		freed := w.freed
		w.mu.Unlock()
		select {
		case <-freed:
		case <-full:
		case <-ctx.Done():
		case <-time.After(wait):
		}
		w.mu.Lock()
	}
	w.inFlight++
}

// Leave ends the flight of a batch.
func (w *Window) Leave() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inFlight--
	if w.inFlight < windowBatches && w.freed != nil {
		close(w.freed)
		w.freed = nil
	}
}

// NoteBatch records the latency of a batch that the shard has applied.
func (w *Window) NoteBatch(latency time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.recent = (3*cmp.Or(w.recent, latency) + latency) / 4
	w.lowerFloorLocked(latency)
}

func (w *Window) lowerFloorLocked(latency time.Duration) {
	switch age := time.Since(w.since); {
	case age >= 2*floorPeriod:
		w.floors, w.since = [2]time.Duration{latency, latency}, time.Now()
	case age >= floorPeriod:
		w.floors, w.since = [2]time.Duration{latency, w.floors[0]}, time.Now()
	default:
		w.floors[0] = min(w.floors[0], latency)
	}
}

// queueingLocked returns the part of the recent latency that an idle shard would not have.
func (w *Window) queueingLocked() time.Duration { return w.recent - min(w.floors[0], w.floors[1]) }
