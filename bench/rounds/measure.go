package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// patience bounds a figure, with what it prepares, beyond what it measures.
	patience = 5 * time.Minute
	// connections is how many the clients share for each node.
	connections = 8
)

// bench measures figures.
type bench struct {
	options
	// dir is a temporary folder.
	dir      string
	progress io.Writer
}

// round measures all groups once.
func (b bench) round(ctx context.Context, round int) (samples []sample, err error) {
	groups := slices.Clone(b.groups)
	if round%2 == 1 {
		slices.Reverse(groups) // a figure's baseline can be in another group
	}
	for _, g := range groups {
		if _, err := fmt.Fprintf(b.progress, "round %d of %d: %s\n", round+1, b.rounds, g.title); err != nil {
			return nil, err
		}
		variants := g.variants(b.servers)
		// What warms the machine up or tires it falls on the first as often as on the last.
		if round%2 == 1 {
			slices.Reverse(variants)
		}
		for _, v := range variants {
			samples = append(samples, b.measure(ctx, g, v, round)...)
			if err := ctx.Err(); err != nil {
				return nil, err
			}
		}
	}
	return samples, nil
}

// measure starts a variant on empty directories, measures a group's figures on it and
// stops it.
func (b bench) measure(ctx context.Context, g group, v variant, round int) (samples []sample) {
	dir := filepath.Join(b.dir, "nodes")
	nodes := g.nodes
	add := func(f figure, s sample, err error) {
		s.Figure, s.Server, s.Nodes, s.Shards, s.Round = f.key, v.name(), nodes, v.shards, round
		if err != nil {
			s.Failed, s.Values = err.Error(), nil
		}
		samples = append(samples, s)
	}
	g.settings.pprof = b.profiles != ""
	r, err := v.start(ctx, g, dir)
	if err == nil {
		nodes = len(r.nodes)
	}
	for _, f := range g.figures {
		if !f.measuredWith(v) {
			continue
		}
		if err != nil {
			add(f, sample{}, err)
			continue
		}
		if f.openLoop {
			s, failed := b.fixedRates(ctx, r, f, b.rates.of(v.server.name))
			add(f, s, failed)
			continue
		}
		s, failed := b.timedFor(f, v).figure(ctx, r, f, fmt.Sprintf("%s.%s.shards%d.round%d", f.key, v.server.name, v.shards, round+1))
		if failed == nil && f.checked {
			failed = r.checkLoad(ctx, g.settings, v.shards)
		}
		add(f, s, failed)
	}
	if err == nil {
		err = r.close()
	}
	if err = errors.Join(err, os.RemoveAll(dir)); err != nil && len(samples) > 0 {
		samples[0].Failed = err.Error()
	}
	return samples
}

// registrationWarmup is the time after which sessions with scattered locks have most of their lasting registrations.
const registrationWarmup = 10 * time.Second

// timedFor returns the settings with the warm-up and the duration that a figure needs on a variant.
func (b bench) timedFor(f figure, v variant) bench {
	b.duration *= time.Duration(max(1, f.lengthFactor))
	if f.scatters() && v.shards > 1 {
		b.warmup = max(b.warmup, registrationWarmup)
	}
	return b
}

// figure measures one figure. The file names of its CPU profiles begin with name.
func (b bench) figure(ctx context.Context, r running, f figure, name string) (s sample, err error) {
	ctx, cancel := context.WithTimeout(ctx, b.warmup+b.duration+patience)
	defer cancel()
	if f.work == nil {
		s.Values, err = r.idle(ctx, b.duration)
		return s, err
	}
	length, warmup := b.duration, b.warmup
	if f.counted {
		length, warmup = patience, 0
	}
	args := r.args(f, length, warmup)
	progress := func(line string) error {
		var p point
		if n, _ := fmt.Sscanf(line+"\n", rig.WindowLine, &p.Second, &p.Rate); n < 2 {
			return nil
		}
		if err := r.sampleSizes(&p); err != nil {
			return err
		}
		s.Timeline = append(s.Timeline, p)
		_, err := fmt.Fprintf(b.progress, "%s resident=%.0fMiB anonymous=%.0fMiB disk=%.0fMiB\n", line, p.Resident, p.Anonymous, p.Disk)
		return err
	}
	var profiling errgroup.Group
	s.Values, err = r.drive(ctx, f, func(measuring func() error) (rig.Result, error) {
		return rig.Drive(ctx, b.driver, args, func() error {
			if b.profiles != "" {
				r.profile(ctx, &profiling, filepath.Join(b.profiles, name), b.duration)
			}
			return measuring()
		}, progress)
	})
	return s, errors.Join(err, profiling.Wait())
}

// args returns the arguments of bench for a figure.
func (r running) args(f figure, length, warmup time.Duration) []string {
	args := slices.Concat([]string{
		"-store", r.storeFor(f), "-endpoints", strings.Join(r.endpoints, ","), "-conns", strconv.Itoa(connections * len(r.nodes)),
		"-for", length.String(), "-warmup", warmup.String(),
	}, r.flags, f.work)
	if f.scatters() {
		args = append(args, "-scatter")
	}
	return args
}

// storeFor returns the protocol by which a figure takes locks of these servers.
func (r running) storeFor(f figure) string {
	if f.api != "" && r.lockAPI {
		return f.api
	}
	return r.store
}

func valuesOf(r rig.Result) map[string]float64 {
	return map[string]float64{rate: r.Rate, p50: r.P50.Seconds() * 1000, p99: r.P99.Seconds() * 1000, clientCPU: r.ClientCPU.Seconds() * 1e6}
}

// idle measures what the server uses while nobody asks it anything.
func (r running) idle(ctx context.Context, d time.Duration) (map[string]float64, error) {
	began, err := r.used(ctx)
	if err != nil {
		return nil, err
	}
	if !timing.Sleep(ctx, d) {
		return nil, ctx.Err()
	}
	ended, err := r.used(ctx)
	if err != nil {
		return nil, err
	}
	values := make(map[string]float64)
	r.add(values, began, ended, d.Seconds())
	return values, nil
}

// drive measures the servers while load runs bench, which calls measuring after the warm-up.
func (r running) drive(ctx context.Context, f figure, load func(measuring func() error) (rig.Result, error)) (map[string]float64, error) {
	before, err := r.used(ctx)
	if err != nil {
		return nil, err
	}
	var began usage
	result, err := load(func() (err error) {
		began, err = r.used(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	ended, err := r.used(ctx)
	if err != nil {
		return nil, err
	}
	ops := result.Ops
	values := valuesOf(result)
	r.add(values, began, ended, ops)
	if f.counted {
		with := ended
		if f.prepared {
			with = began
		}
		values[ofEach] = grown(before, with) / ops * 1024
	}
	return values, nil
}
