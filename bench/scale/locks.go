package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// connections is the number of client connections that each node serves.
const connections = 8

// server is the kind of a cluster.
type server int

const (
	etcd server = iota
	oneShard
	shardPerNode
)

// workload is a server with one kind of client.
type workload struct {
	// part is its name for -skip, and store the driver's name for the client.
	part, name, store string
	server            server
	// independent divides the nodes into clusters of the baseline size, which run at once.
	independent bool
}

var workloads = []workload{
	{part: "etcd", name: "etcd, Mutex", store: "etcd"},
	{part: "unsharded", name: "One shard, Mutex", store: "etcd", server: oneShard},
	{part: "mutex", name: "Latchkey, Mutex", store: "etcd", server: shardPerNode},
	{part: "routing", name: "Latchkey, routing", store: "routing", server: shardPerNode},
	{part: "independent", name: "Independent clusters", store: "routing", server: shardPerNode, independent: true},
}

// measureLocks runs all rounds. It goes on after a failed cluster, and returns all failures.
func (b *bench) measureLocks(ctx context.Context, r *report) (failed error) {
	type setup struct {
		server      server
		independent bool
		nodes       int
	}
	var setups []setup
	for _, server := range []server{etcd, oneShard, shardPerNode} {
		for _, nodes := range b.sizes {
			if server != oneShard || nodes == b.sizes[0] {
				setups = append(setups, setup{server, false, nodes})
			}
			if server == shardPerNode && nodes%b.sizes[0] == 0 {
				setups = append(setups, setup{server, true, nodes})
			}
		}
	}
	for round := range b.rounds {
		for _, s := range setups {
			chosen := slices.DeleteFunc(slices.Clone(workloads), func(w workload) bool {
				return w.server != s.server || w.independent != s.independent || b.skips(w.part)
			})
			if len(chosen) == 0 || ctx.Err() != nil {
				continue
			}
			if round%2 == 1 {
				slices.Reverse(chosen)
			}
			sizes := []int{s.nodes}
			if s.independent {
				sizes = slices.Repeat(b.sizes[:1], s.nodes/b.sizes[0])
			}
			err := b.withClusters(s.server, sizes, func(all []*cluster) error { return b.measureClusters(ctx, all, chosen, round, r) })
			if err != nil {
				failed = errors.Join(failed, fmt.Errorf("round %d, %d nodes: %w", round+1, s.nodes, err))
			}
		}
		// Drift of the machine then affects the first and the last cluster equally.
		slices.Reverse(setups)
	}
	return failed
}

// measureClusters starts some clusters and adds a sample of each workload to r.
func (b *bench) measureClusters(ctx context.Context, all []*cluster, chosen []workload, round int, r *report) (err error) {
	var data int64
	for _, c := range all {
		if data, err = c.prepare(ctx); err != nil {
			return err
		}
	}
	for _, w := range chosen {
		s := sample{workload: w.name, nodes: len(all) * len(all[0].Nodes), round: round, data: float64(data) / float64(len(all))}
		if s.rate, s.cpu, err = b.cyclesOfAll(ctx, all, w); err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
		b.say("round %d of %d: %s, %d nodes: %.0f cycles/s, µs per cycle by node %.0f", round+1, b.rounds, w.name, s.nodes, s.rate, s.cpu)
		r.samples = append(r.samples, s)
	}
	return nil
}

// cyclesOfAll is like cycles for clusters that run at once, and that would each get an equal share of a common load.
func (b *bench) cyclesOfAll(ctx context.Context, all []*cluster, w workload) (rate float64, cpu []float64, _ error) {
	var mu sync.Mutex
	var g errgroup.Group
	for _, c := range all {
		g.Go(func() error {
			cycles, byNode, err := b.cycles(ctx, c, w)
			mu.Lock()
			defer mu.Unlock()
			rate += cycles
			for _, used := range byNode {
				cpu = append(cpu, used/float64(len(all)))
			}
			return err
		})
	}
	err := g.Wait()
	return rate, cpu, err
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
	}, nil)
	if err != nil {
		return 0, nil, err
	}
	ended, err := c.cpu()
	for i := range ended {
		cpu = append(cpu, float64((ended[i]-began[i]).Microseconds())/result.Ops)
	}
	return result.Rate, cpu, err
}
