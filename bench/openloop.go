package main

import (
	"cmp"
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/internal/base/timing"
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
	pending              sync.WaitGroup
	clientCPU, serverCPU time.Duration
	// allowed is the number of acquires that may be late: 1% of those planned.
	allowed int

	// mu protects the other fields while cycles are pending.
	mu sync.Mutex
	// times are the latencies of the acquires, from their scheduled starts.
	times histogram
	late  int
	err   error
}

func (t *trial) passed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.late <= t.allowed && t.err == nil
}

func startOpenLoop(ctx context.Context, o options, lockers []locker) *openLoop {
	l := &openLoop{o: o}
	for _, lock := range lockers {
		queue := make(chan cycle, 4)
		l.clients = append(l.clients, queue)
		l.running.Go(func() {
			for c := range queue {
				c.run(ctx, lock, o.p99)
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

func (c cycle) run(ctx context.Context, lock locker, limit time.Duration) {
	t := c.trial
	defer t.pending.Done()
	err := lock.Lock(ctx)
	took := time.Since(c.due)
	if err == nil {
		err = lock.Unlock(ctx)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.times.add(took)
	t.err = cmp.Or(t.err, err)
	if took >= limit {
		t.late++
	}
}

// run measures Poisson arrivals at a rate. It stops as soon as the trial has failed, so that no backlog builds up.
func (l *openLoop) run(ctx context.Context, rate float64, length time.Duration) (*trial, error) {
	timing.Sleep(ctx, l.o.warmup) // the servers recover from the previous trial
	planned := int(math.Ceil(rate * length.Seconds()))
	t := &trial{allowed: planned / 100}
	servers, err := l.serverCPU()
	if err != nil {
		return nil, err
	}
	own, due, arrivals := rig.OwnCPU(), time.Now(), rand.New(rand.NewPCG(1, 1))
	for i := 0; i < planned && t.passed() && ctx.Err() == nil; i++ {
		due = due.Add(time.Duration(arrivals.ExpFloat64() / rate * float64(time.Second)))
		time.Sleep(time.Until(due))
		t.pending.Add(1)
		l.clients[l.next] <- cycle{t, due} // if this blocks, later cycles count the delay
		l.next = (l.next + 1) % len(l.clients)
	}
	t.pending.Wait()
	after, err := l.serverCPU()
	t.clientCPU, t.serverCPU = rig.OwnCPU()-own, after-servers
	return t, cmp.Or(ctx.Err(), t.err, err)
}

func (l *openLoop) serverCPU() (sum time.Duration, err error) {
	for _, pid := range l.o.pids {
		used, err := rig.CPU(pid)
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}
