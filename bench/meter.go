package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// window is the interval at which a long run reports its rate.
const window = 15 * time.Second

// meter collects the latencies of operations.
type meter struct {
	// mu protects all fields.
	mu sync.Mutex
	// on is set when the warm-up is over, and cpu is the CPU time that this process had used by then.
	on    bool
	cpu   time.Duration
	times rig.Histogram
	// rates has the operations per second of each complete window.
	rates []float64
}

// add counts one operation that began at start.
func (m *meter) add(start time.Time) {
	d := time.Since(start)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.on {
		m.times.Add(d)
	}
}

// measure runs the work through the warm-up and the measurement, and prints the result.
func measure(ctx context.Context, o options, do work, out io.Writer) error {
	m := &meter{}
	begin := time.Now().Add(o.warmup)
	ctx, cancel := context.WithDeadline(ctx, begin.Add(o.duration))
	var following sync.WaitGroup
	following.Go(func() { m.follow(ctx, begin, out) })
	err := do(ctx, m)
	failed, took := err != nil && ctx.Err() == nil, min(time.Since(begin), o.duration)
	cancel()
	following.Wait()
	if failed {
		return err
	}
	return m.report(out, o, took, rig.OwnCPU()-m.cpu)
}

// follow turns the meter on at begin, and prints each window's rate until ctx ends. If out fails, so does the final report.
func (m *meter) follow(ctx context.Context, begin time.Time, out io.Writer) {
	reached := func(t time.Time) bool { return timing.Sleep(ctx, time.Until(t)) || time.Until(t) <= 0 }
	if !reached(begin) {
		return
	}
	m.mu.Lock()
	m.on, m.cpu = true, rig.OwnCPU()
	m.mu.Unlock()
	_, _ = fmt.Fprintln(out, "measuring") // rig.Drive starts to measure the servers
	for end, counted := window, 0; reached(begin.Add(end)); end += window {
		m.mu.Lock()
		rate := float64(m.times.Count()-counted) / window.Seconds()
		m.rates, counted = append(m.rates, rate), m.times.Count()
		m.mu.Unlock()
		_, _ = fmt.Fprintf(out, rig.WindowLine, int(end.Seconds()), int(rate))
	}
}

func (m *meter) report(out io.Writer, o options, took, cpu time.Duration) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.times.Count() == 0 {
		return errors.New("no operation was done")
	}
	rate := float64(m.times.Count()) / took.Seconds()
	line := resultLine(o, &m.times, rate, cpu)
	if len(m.rates) > 1 {
		line += fmt.Sprintf(" slowest-%v/mean=%.2f", window, slices.Min(m.rates)/rate)
	}
	_, err := fmt.Fprintln(out, line)
	return err
}

// resultLine formats a measurement during which this process used cpu.
func resultLine(o options, h *rig.Histogram, rate float64, cpu time.Duration) string {
	return fmt.Sprintf("work=%s clients=%d ops=%d ops/s=%.0f p50=%v p99=%v max=%v client-cpu/op=%v",
		o.work, o.clients, h.Count(), rate, h.Quantile(0.5), h.Quantile(0.99), h.Quantile(1), cpu/time.Duration(max(h.Count(), 1)))
}
