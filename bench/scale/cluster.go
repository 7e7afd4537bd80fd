package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// setupTimeout bounds the start of a deployment, and that of its clients.
const setupTimeout = 2 * time.Minute

// deployment is the running clusters of a row or of its reference.
type deployment struct {
	layout
	binary      string
	isReference bool

	dirs    []string
	running []*faults.Cluster
	// all has the nodes of all clusters. With caps, cgroups has the cgroup of each.
	all     []*faults.Node
	cgroups []cgroup
	// idle is the number of cores that each node gets in addition to its cap.
	idle float64
}

// start returns when the deployment is ready for load. The caller must close it, even after a failure.
func (b *bench) start(ctx context.Context, d *deployment) error {
	ctx, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	for range d.clusters {
		if err := b.launch(d); err != nil {
			return err
		}
	}
	for _, c := range d.running {
		if err := d.settle(ctx, c); err != nil {
			return err
		}
	}
	if b.latency {
		return nil
	}
	return d.limit(ctx, b.cores, b.period)
}

// launch adds a cluster, without waiting for it.
func (b *bench) launch(d *deployment) error {
	dir, err := os.MkdirTemp(b.dir, "nodes-")
	if err != nil {
		return err
	}
	d.dirs = append(d.dirs, dir)
	var args []string
	if d.shards > 1 {
		args = append(args, "--initial-splits", rig.Splits(d.shards))
	}
	if d.nodes > factor && !d.etcd {
		args = append(args, "--replication-factor", strconv.Itoa(factor))
	}
	if b.profiles != "" {
		args = append(args, "--enable-pprof")
	}
	c, err := faults.New(faults.Options{Binary: d.binary, Nodes: d.nodes, Dir: dir, Args: args})
	if err != nil {
		return err
	}
	d.running = append(d.running, c)
	d.all = append(d.all, c.Nodes...)
	for _, n := range c.Nodes {
		if err := n.Launch(); err != nil {
			return err
		}
		if b.latency {
			continue
		}
		g, err := b.cgroups.create()
		if err != nil {
			return err
		}
		d.cgroups = append(d.cgroups, g)
		if err := g.add(n.PID()); err != nil {
			return fmt.Errorf("move %s into its cgroup: %w", n.Name, err)
		}
	}
	return nil
}

// close removes the nodes, their cgroups and their directories.
func (d *deployment) close() error {
	// A capped process is slow to exit, so all exit at once.
	var killing errgroup.Group
	for _, n := range d.all {
		killing.Go(n.Kill)
	}
	err := killing.Wait()
	for _, g := range d.cgroups {
		err = errors.Join(err, g.remove())
	}
	for _, dir := range d.dirs {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return err
}

// settle waits until a cluster is healthy, and its voters and leaders are in place.
func (l layout) settle(ctx context.Context, c *faults.Cluster) error {
	if err := c.AwaitHealthy(ctx); err != nil || l.etcd {
		return err
	}
	if l.nodes > factor {
		if err := capVoters(ctx, c); err != nil {
			return err
		}
	}
	return poll(ctx, "the leaders to spread", func() bool {
		var led []int
		for _, n := range c.Nodes {
			shards, err := n.ShardsLed(ctx)
			if err != nil {
				return false
			}
			led = append(led, shards)
		}
		return rig.Spread(led, l.shards)
	})
}

// capVoters caps the system shard's voters, and waits until that has taken effect.
func capVoters(ctx context.Context, c *faults.Cluster) error {
	admin, err := dial(ctx, c.Endpoints()[:1])
	if err != nil {
		return err
	}
	defer func() { _ = admin.Close() }() // it reports only its own cancellation
	conn := admin.ActiveConnection()
	_, err = latchkeyv1.NewPlacementClient(conn).SetPlacement(ctx, &latchkeyv1.SetPlacementRequest{SystemVoters: new(int32(factor))})
	if err != nil {
		return fmt.Errorf("cap the voters: %w", err)
	}
	return poll(ctx, "the standbys to give up their votes", func() bool {
		check, _ := latchkeyv1.NewChecksClient(conn).CheckCluster(ctx, &latchkeyv1.CheckClusterRequest{}) // a failure names no voters
		return len(check.GetSystemVoters()) == factor
	})
}

func poll(ctx context.Context, what string, ok func() bool) error {
	for !ok() {
		if !timing.Sleep(ctx, 500*time.Millisecond) {
			return fmt.Errorf("wait for %s: %w", what, ctx.Err())
		}
	}
	return nil
}

// limit caps each node. A cap stands for a whole core that runs slowly, but it does not slow the timers. Heartbeats would
// therefore take many times their real share, so the excess is added to the cap.
func (d *deployment) limit(ctx context.Context, cores float64, period time.Duration) error {
	idle, err := d.idleCores(ctx)
	if err != nil {
		return err
	}
	d.idle = idle * (1 - cores)
	// Three nodes do not divide evenly among two cores, so the reference begins on another core than the row.
	first := 0
	if d.isReference {
		first = 1
	}
	for i, n := range d.all {
		// Without pinning, each core would keep a slice of the quota.
		if err := errors.Join(d.cgroups[i].limit(cores+d.idle, period), pin(n.PID(), first+i)); err != nil {
			return fmt.Errorf("cap %s: %w", n.Name, err)
		}
	}
	return nil
}

// idleCores returns the cores that the median node uses without load, in the quietest of three seconds.
func (d *deployment) idleCores(ctx context.Context) (float64, error) {
	least := 1.0
	for range 3 {
		before, err := d.readCPU()
		if err != nil {
			return 0, err
		}
		if !timing.Sleep(ctx, time.Second) {
			return 0, ctx.Err()
		}
		after, err := d.readCPU()
		if err != nil {
			return 0, err
		}
		least = min(least, rig.Median(after.coresSince(before)))
	}
	return least, nil
}

// cpuReading has the CPU time that each node had used at some time.
type cpuReading struct {
	at   time.Time
	used []time.Duration
}

func (d *deployment) readCPU() (cpuReading, error) {
	r := cpuReading{at: time.Now()}
	for _, n := range d.all {
		used, err := rig.CPU(n.PID())
		if err != nil {
			return r, fmt.Errorf("%s: %w\n%s", n.Name, err, n.Log())
		}
		r.used = append(r.used, used)
	}
	return r, nil
}

// coresSince returns the mean number of cores that each node has used since an earlier reading.
func (r cpuReading) coresSince(earlier cpuReading) (cores []float64) {
	for i, used := range r.used {
		cores = append(cores, (used-earlier.used[i]).Seconds()/r.at.Sub(earlier.at).Seconds())
	}
	return cores
}
