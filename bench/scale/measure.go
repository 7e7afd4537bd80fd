package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// measureRow starts a row and its reference, and takes a sample of each workload.
func (b *bench) measureRow(ctx context.Context, r row, round int) (err error) {
	deployments := []*deployment{{layout: r.layout, binary: r.binary.path}}
	clients := b.clients
	if !b.latency {
		deployments = append(deployments, &deployment{layout: referenceLayout, binary: r.reference.path, isReference: true})
		clients = []int{0}
	}
	defer func() {
		for _, d := range deployments {
			err = errors.Join(err, d.close())
		}
	}()
	starting, startCtx := errgroup.WithContext(ctx)
	for _, d := range deployments {
		starting.Go(func() error { return b.start(startCtx, d) })
	}
	if err := starting.Wait(); err != nil {
		return err
	}
	for _, w := range r.workloads {
		for _, n := range clients {
			s := sample{binary: r.binary.name, row: r.name, layout: r.layout, workload: w, clients: n, round: round}
			if err := b.measure(ctx, &s, deployments); err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
			b.say(s.String())
			b.samples = append(b.samples, s)
		}
	}
	return nil
}

// measure fills in a sample. It loads all deployments at the same time, so that the machine's drift affects them equally.
func (b *bench) measure(ctx context.Context, s *sample, deployments []*deployment) error {
	ctx, cancel := context.WithTimeout(ctx, setupTimeout+b.warmup+b.duration)
	loads := make([]load, len(deployments))
	defer func() {
		cancel()
		for i := range loads {
			loads[i].running.Wait()
		}
	}()
	var starting errgroup.Group
	for i, d := range deployments {
		w := s.workload
		clients, goroutines := w.saturating(d.nodes)
		if b.latency {
			clients, goroutines = s.clients, s.clients
		}
		for _, c := range d.running {
			starting.Go(func() error { return loads[i].start(ctx, w, c.Endpoints(), clients, goroutines) })
		}
	}
	if err := starting.Wait(); err != nil {
		return err
	}
	if !timing.Sleep(ctx, b.warmup) {
		return ctx.Err()
	}
	before, err := rig.ReadUsage(nil)
	if err != nil {
		return err
	}
	var measuring errgroup.Group
	for i, d := range deployments {
		into := &s.result
		if d.isReference {
			into = &s.reference
		}
		b.profile(ctx, &measuring, s, d)
		measuring.Go(func() (err error) {
			*into, err = b.observe(ctx, d, &loads[i])
			return err
		})
	}
	if err := measuring.Wait(); err != nil {
		return err
	}
	machine, err := rig.ReadUsage(nil)
	machine.Subtract(before)
	s.machine = float64(machine.Ticks-machine.IdleTicks) / float64(max(machine.Ticks, 1))
	return err
}

// observe measures a deployment under load.
func (b *bench) observe(ctx context.Context, d *deployment, l *load) (result, error) {
	l.take()
	before, err := d.readCPU()
	if err != nil {
		return result{}, err
	}
	if !timing.Sleep(ctx, b.duration) {
		return result{}, ctx.Err()
	}
	counted := l.take()
	after, err := d.readCPU()
	if err != nil {
		return result{}, err
	}
	if counted.times.Count() == 0 {
		return result{}, errors.Join(fmt.Errorf("%s: no lock cycle succeeded", d.title()), counted.firstError)
	}
	return newResult(counted, after.at.Sub(before.at), after.coresSince(before), d.idle, b.cores), nil
}

// newResult summarizes the cycles of some time, during which each node used some cores.
func newResult(counted tally, took time.Duration, cores []float64, idle, limit float64) result {
	r := result{
		rate:       float64(counted.times.Count()) / took.Seconds(),
		p50:        counted.times.Quantile(0.5).Seconds() * 1000,
		p99:        counted.times.Quantile(0.99).Seconds() * 1000,
		errors:     counted.errors,
		firstError: counted.firstError,
	}
	for _, used := range cores {
		r.cpu += (used - idle) / r.rate * 1e6
		r.shares = append(r.shares, (used-idle)/limit)
	}
	return r
}

// profile starts a CPU profile of each node in g, if the user asked for them.
func (b *bench) profile(ctx context.Context, g *errgroup.Group, s *sample, d *deployment) {
	if b.profiles == "" {
		return
	}
	prefix := fmt.Sprintf("%s.%d", strings.Join(s.names(), "."), s.round)
	if d.isReference {
		prefix = "reference." + prefix
	}
	for i, n := range d.all {
		file := filepath.Join(b.profiles, fmt.Sprintf("%s.n%d.pprof", prefix, i+1))
		g.Go(func() error { return rig.Profile(ctx, "http://"+n.Client, file, b.duration) })
	}
}
