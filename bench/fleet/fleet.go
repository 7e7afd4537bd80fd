package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// starters is how many services start, or users are added, at a time.
	starters = 16
	// driveInterval is the time between two groups of new cycles.
	driveInterval = 5 * time.Millisecond
)

type fleet struct {
	*options

	cluster *cluster
	members []service
	running sync.WaitGroup
	surging atomic.Bool
	// collapsed is set once a disturbance has cost giveUp holds.
	collapsed atomic.Bool

	cycles, failed, lost atomic.Int64
}

type service struct {
	session atomic.Pointer[session]
	// busy is set during a cycle. A service runs one at a time.
	busy atomic.Bool
}

func lockName(service int, name any) string {
	return fmt.Sprintf("%s%02x/%d-%v", prefix, service%256, service, name)
}

// start returns when every service has its long hold. The services run until ctx ends.
func (f *fleet) start(ctx context.Context) (string, error) {
	f.members = make([]service, f.services)
	began := time.Now()
	err := inParallel(f.services, func(i int) error { return f.startService(ctx, i) })
	return fmt.Sprintf("lost=%d library=%s services=%d users=%d tls=%v took=%v",
		f.lost.Swap(0), f.library, f.services, f.users, f.tls, time.Since(began).Round(time.Second)), err
}

// inParallel calls do for each number below n, and returns one of its errors.
func inParallel(n int, do func(int) error) error {
	var workers sync.WaitGroup
	var errs [starters]error
	for w := range starters {
		workers.Go(func() {
			for i := w; i < n && errs[w] == nil; i += starters {
				errs[w] = do(i)
			}
		})
	}
	workers.Wait()
	return cmp.Or(errs[:]...)
}

func (f *fleet) startService(ctx context.Context, i int) error {
	etcd, open, err := libraries[f.library](ctx, f.cluster, i)
	if err != nil {
		return err
	}
	hold := func() error {
		s, err := open(ctx, f.ttl, lockName(i, "hold"))
		if err == nil {
			f.members[i].session.Store(s)
		}
		return err
	}
	if err := hold(); err != nil {
		_ = etcd.Close()
		return err
	}
	f.running.Go(func() {
		defer func() { _ = etcd.Close() }()
		for f.awaitLoss(ctx, f.members[i].session.Load()) {
			// The service starts over, as a restarted process would.
			for timing.Sleep(ctx, time.Second+rand.N(4*time.Second)) {
				if hold() == nil {
					break
				}
			}
		}
	})
	return nil
}

// awaitLoss counts the loss of a long hold and closes its session. It returns false if ctx has ended.
func (f *fleet) awaitLoss(ctx context.Context, s *session) bool {
	select {
	case <-s.lost:
		f.lost.Add(1)
		s.close()
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// drive starts cycles at random services until ctx ends. A busy service skips its cycle.
func (f *fleet) drive(ctx context.Context) {
	for due, last := 0.0, time.Now(); timing.Sleep(ctx, driveInterval); {
		now, rate := time.Now(), float64(f.rate)
		if f.surging.Load() {
			rate *= surgeFactor
		}
		for due, last = due+rate*now.Sub(last).Seconds(), now; due >= 1; due-- {
			if i := rand.N(f.services); !f.members[i].busy.Swap(true) {
				f.running.Go(func() { f.cycle(ctx, i) })
			}
		}
	}
}

func (f *fleet) cycle(ctx context.Context, i int) {
	defer f.members[i].busy.Store(false)
	if f.members[i].session.Load().cycle(ctx, lockName(i, rand.N(64))) == nil {
		f.cycles.Add(1)
	} else {
		f.failed.Add(1)
	}
}
