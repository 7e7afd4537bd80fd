package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// connections is the number of client connections that each node serves.
const connections = 8

// workload is a server with one kind of client.
type workload struct {
	// part is its name for -skip, and store the driver's name for the client.
	part, name, store string
	sharded           bool
}

var workloads = []workload{
	{part: "etcd", name: "etcd, Mutex", store: "etcd"},
	{part: "mutex", name: "Latchkey, Mutex", store: "etcd", sharded: true},
	{part: "routing", name: "Latchkey, routing", store: "routing", sharded: true},
}

// measureLocks runs all rounds. It goes on after a failed cluster, and returns all failures.
func (b *bench) measureLocks(ctx context.Context, r *report) (failed error) {
	type setup struct {
		sharded bool
		nodes   int
	}
	var setups []setup
	for _, sharded := range []bool{false, true} {
		for _, nodes := range b.sizes {
			setups = append(setups, setup{sharded, nodes})
		}
	}
	for round := range b.rounds {
		for _, s := range setups {
			chosen := slices.DeleteFunc(slices.Clone(workloads), func(w workload) bool { return w.sharded != s.sharded || b.skips(w.part) })
			if len(chosen) == 0 || ctx.Err() != nil {
				continue
			}
			if round%2 == 1 {
				slices.Reverse(chosen)
			}
			err := b.withCluster(s.sharded, s.nodes, func(c *cluster) error { return b.measureCluster(ctx, c, chosen, round, r) })
			if err != nil {
				failed = errors.Join(failed, fmt.Errorf("round %d, %d nodes: %w", round+1, s.nodes, err))
			}
		}
		// Drift of the machine then affects the first and the last cluster equally.
		slices.Reverse(setups)
	}
	return failed
}

// measureCluster starts a cluster and adds a sample of each workload to r.
func (b *bench) measureCluster(ctx context.Context, c *cluster, chosen []workload, round int, r *report) error {
	setup, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	if err := c.Start(setup); err != nil {
		return err
	}
	if err := c.ready(setup); err != nil {
		return err
	}
	data, err := c.fill(setup)
	if err != nil {
		return err
	}
	for _, w := range chosen {
		s := sample{workload: w.name, nodes: len(c.Nodes), round: round, data: float64(data)}
		if s.rate, s.cpu, err = b.cycles(ctx, c, w); err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
		b.say("round %d of %d: %s, %d nodes: %.0f cycles/s, µs per cycle by node %.0f", round+1, b.rounds, w.name, s.nodes, s.rate, s.cpu)
		r.samples = append(r.samples, s)
	}
	return nil
}

// cycles runs a workload. It returns the lock cycles per second, and each node's CPU time per cycle in
// microseconds.
func (b *bench) cycles(ctx context.Context, c *cluster, w workload) (rate float64, cpu []float64, _ error) {
	ctx, cancel := context.WithTimeout(ctx, setupTimeout+b.warmup+b.duration)
	defer cancel()
	conns := connections * len(c.Nodes)
	if w.store == "routing" {
		conns = connections // each connects to every node
	}
	var began []time.Duration
	result, err := rig.Drive(ctx, b.driver, []string{
		"-work", "lock", "-store", w.store, "-endpoints", strings.Join(c.Endpoints(), ","), "-conns", strconv.Itoa(conns),
		"-clients", strconv.Itoa(b.clients * len(c.Nodes)), "-for", b.duration.String(), "-warmup", b.warmup.String(),
	}, func() (err error) {
		began, err = c.cpu()
		return err
	})
	if err != nil {
		return 0, nil, err
	}
	ended, err := c.cpu()
	for i := range ended {
		cpu = append(cpu, float64((ended[i]-began[i]).Microseconds())/result.Ops)
	}
	return result.Rate, cpu, err
}
