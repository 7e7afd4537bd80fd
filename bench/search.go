package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"runtime"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Bounds of a search. Rates are lock cycles per second.
const (
	firstRate, lowestRate = 400, 50
	// resolution is the ratio of a failed rate to a passed one at which the search ends.
	resolution = 1.05
	// trialsPerSearch divides -for into trials. A search takes about as many.
	trialsPerSearch = 12
)

// search prints the highest open-loop rate of lock cycles at which the p99 of an acquire is under o.p99.
func search(ctx context.Context, o options, conns []*clientv3.Client, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	lockers, err := warmLockers(ctx, o, conns)
	if err != nil {
		return err
	}
	loop := startOpenLoop(ctx, o, lockers)
	defer loop.stop()
	resumeCollector := suspendCollector()
	defer resumeCollector()
	var best *trial
	rate, err := highestRate(func(rate float64) (bool, error) {
		runtime.GC()
		t, err := loop.run(ctx, rate, o.duration/trialsPerSearch)
		if err != nil {
			return false, err
		}
		if t.passed() || best == nil || !best.passed() {
			best = t
		}
		_, err = fmt.Fprintf(out, "trial ops/s=%.0f passed=%t ops=%d p50=%v p99=%v\n",
			rate, t.passed(), t.times.Count(), t.times.Quantile(0.5), t.times.Quantile(0.99))
		return t.passed(), err
	})
	if err != nil {
		return err
	}
	line := resultLine(o, &best.times, rate, best.usage.ClientCPU)
	if rate == 0 {
		line = fmt.Sprintf("no rate qualifies: the p99 is not under %v even at %d ops/s\n%s", o.p99, lowestRate, line)
	} else if len(o.pids) > 0 {
		line += fmt.Sprintf(" server-cpu/op=%v", best.usage.ServerCPU/time.Duration(best.times.Count()))
	}
	_, err = fmt.Fprintln(out, line)
	return err
}

// highestRate doubles or halves the rate and then bisects. It returns the last rate that passed, or 0. A rate gets a
// second trial if it fails, so that one stall of the machine does not decide the search.
func highestRate(passes func(rate float64) (bool, error)) (float64, error) {
	passed, failed := 0.0, math.Inf(1)
	for rate := float64(firstRate); rate >= lowestRate && failed > passed*resolution; {
		ok, err := passes(rate)
		if !ok && err == nil {
			ok, err = passes(rate)
		}
		if err != nil {
			return 0, err
		}
		if ok {
			passed = rate
		} else {
			failed = rate
		}
		rate = failed / 2
		if passed > 0 {
			rate = min(2*passed, math.Sqrt(passed*failed))
		}
	}
	return passed, nil
}

// warmLockers returns a lock for each client, after one cycle that opens its connection and stream.
func warmLockers(ctx context.Context, o options, conns []*clientv3.Client) ([]locker, error) {
	// The sessions open together, so their renewals would come in bursts. With this TTL the first is after ten minutes.
	const sessionTTL = 1800
	name, err := naming()
	if err != nil {
		return nil, err
	}
	opening := make(chan struct{}, 64)
	return forEach(ctx, o, conns, func(i int, c *clientv3.Client) (locker, error) {
		opening <- struct{}{}
		defer func() { <-opening }()
		lock, err := o.session(ctx, i, c, sessionTTL)
		if err != nil {
			return nil, premature(ctx, err)
		}
		l := lock(name(i, fmt.Sprint(i)))
		if err = l.Lock(ctx); err == nil {
			err = l.Unlock(ctx)
		}
		return l, premature(ctx, err)
	})
}
