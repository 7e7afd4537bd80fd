package main

import (
	"cmp"
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// openLoop starts lock cycles on a schedule that does not wait for responses.
type openLoop struct {
	o options
	// clients has each client's queue of cycles, and next is the client whose turn it is.
	clients []chan cycle
	next    int
	running sync.WaitGroup
}

type cycle struct {
	trial *trial
	due   time.Time
}

// trial is a measurement at one rate.
type trial struct {
	pending sync.WaitGroup
	usage   rig.Usage

	// mu protects the other fields while cycles are pending.
	mu sync.Mutex
	// times are the latencies of the acquires, from their scheduled starts.
	times rig.Histogram
	// late counts those above rig.LateAfter.
	late int
	err  error
}

func (t *trial) failed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.err != nil
}

func startOpenLoop(ctx context.Context, o options, lockers []locker) *openLoop {
	l := &openLoop{o: o}
	for _, lock := range lockers {
		queue := make(chan cycle, 4)
		l.clients = append(l.clients, queue)
		l.running.Go(func() {
			for c := range queue {
				c.run(ctx, lock)
			}
		})
	}
	return l
}

func (l *openLoop) stop() {
	for _, queue := range l.clients {
		close(queue)
	}
	l.running.Wait()
}

func (c cycle) run(ctx context.Context, lock locker) {
	t := c.trial
	defer t.pending.Done()
	err := lock.Lock(ctx)
	took := time.Since(c.due)
	if err == nil {
		err = lock.Unlock(ctx)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.times.Add(took)
	t.err = cmp.Or(t.err, err)
	if took > rig.LateAfter {
		t.late++
	}
}

func planned(rate float64, length time.Duration) int { return int(math.Ceil(rate * length.Seconds())) }

// measure schedules a trial, waits for its cycles and records its usage.
func (l *openLoop) measure(ctx context.Context, t *trial, rate float64, begin time.Time, length time.Duration) error {
	before, err := rig.ReadUsage(l.o.pids)
	if err != nil {
		return err
	}
	l.schedule(ctx, t, rate, begin, length)
	t.pending.Wait()
	t.usage, err = rig.ReadUsage(l.o.pids)
	t.usage.Subtract(before)
	return cmp.Or(context.Cause(ctx), t.err, err)
}

// schedule starts cycles at independent, uniformly random times: a Poisson process with an exact count.
// The times differ between processes, so that shares do not send in step.
func (l *openLoop) schedule(ctx context.Context, t *trial, rate float64, begin time.Time, length time.Duration) {
	end, left := begin.Add(length), float64(length)
	for n := planned(rate, length); n > 0 && !t.failed() && ctx.Err() == nil; n-- {
		left *= math.Pow(rand.Float64(), 1/float64(n)) // the earliest of n times
		due := end.Add(-time.Duration(left))
		time.Sleep(time.Until(due))
		t.pending.Add(1)
		l.clients[l.next] <- cycle{t, due} // if this blocks, later cycles count the delay
		l.next = (l.next + 1) % len(l.clients)
	}
}
