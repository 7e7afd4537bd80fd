package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// drainTimeout bounds how long a trial may outlast its schedule.
	drainTimeout = time.Minute
	// defaultMemoryLimit applies without GOMEMLIMIT.
	defaultMemoryLimit = 4 << 30
)

var errBacklog = errors.New("cycles were still pending a minute after the schedule ended: check the servers, or lower -rates")

var errUnready = errors.New("the connections were still not ready after -start: check -endpoints, or choose a later time")

// suspendCollector stops garbage collections below the memory limit. A collection in this process scans the stacks of
// all connections, which separate services would not have to wait for.
func suspendCollector() (resume func()) {
	percent, limit := debug.SetGCPercent(-1), debug.SetMemoryLimit(-1)
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(defaultMemoryLimit)
	}
	return func() {
		debug.SetGCPercent(percent)
		debug.SetMemoryLimit(limit)
	}
}

// fixedRates measures each of o.rates on the same connections.
func fixedRates(ctx context.Context, o options, conns []*clientv3.Client, out io.Writer) error {
	// A bad path fails before the load, and a failed run keeps an earlier result.
	path := cmp.Or(o.out, os.DevNull)
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	if err := file.Close(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	resumeCollector := suspendCollector()
	defer resumeCollector()
	inTime := func() bool { return true }
	if !o.start.IsZero() {
		inTime = time.AfterFunc(time.Until(o.start), func() { cancel(errUnready) }).Stop
	}
	lockers, err := warmLockers(ctx, o, conns)
	if !inTime() {
		return errUnready
	}
	if err != nil {
		return err
	}
	loop := startOpenLoop(ctx, o, lockers)
	defer loop.stop()
	record, header := rig.Record{Plan: o.plan, Share: o.share}, rig.TrialColumns+"\n"+rig.TrialAlignment+"\n"
	for _, rate := range o.rates {
		runtime.GC()
		if err := awaitStart(ctx, o.start); err != nil {
			return err
		}
		overdue := time.AfterFunc(o.warmup+o.duration+drainTimeout, func() { cancel(errBacklog) })
		t, err := loop.fixedRate(ctx, rate)
		overdue.Stop()
		if err != nil {
			return fmt.Errorf("run %d cycles/s: %w", rate, err)
		}
		own := t // the file keeps the total rate
		own.Rate = (rate + o.plan.Shares/2) / o.plan.Shares
		if _, err := fmt.Fprintln(out, header+own.Row()); err != nil {
			return err
		}
		record.Trials, header = append(record.Trials, t), ""
	}
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o644)
}

// awaitStart waits until start, unless it is zero. A late share fails, because the others would measure a lighter load.
func awaitStart(ctx context.Context, start time.Time) error {
	if start.IsZero() {
		return nil
	}
	if late := time.Since(start); late > 0 {
		return fmt.Errorf("the connections were ready %v after -start: choose a later time", late.Round(time.Millisecond))
	}
	fmt.Fprintf(os.Stderr, "bench: connected; waiting %v for -start\n", time.Until(start).Round(time.Second))
	timing.Sleep(ctx, time.Until(start))
	return ctx.Err()
}

// fixedRate runs this process's share of a rate through the warm-up and, without a pause, the measurement.
func (l *openLoop) fixedRate(ctx context.Context, rate int) (rig.Trial, error) {
	own, begin := float64(rate)/float64(l.o.plan.Shares), time.Now().Add(l.o.warmup)
	warmup, t := new(trial), new(trial)
	l.schedule(ctx, warmup, own, begin.Add(-l.o.warmup), l.o.warmup)
	err := l.measure(ctx, t, own, begin, l.o.duration)
	warmup.pending.Wait()
	return rig.Trial{Rate: rate, Elapsed: max(time.Since(begin), l.o.duration), Times: t.times, Late: t.late, Usage: t.usage}, cmp.Or(err, warmup.err)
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
