package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
)

const (
	nodes       = 3
	writeEvery  = 10 * time.Millisecond
	settle      = 2 * time.Second
	startWithin = time.Minute
	patience    = 5 * time.Second
	// hitFrom is the shortest time between two writes that counts as an outage.
	hitFrom = 200 * time.Millisecond
	// syncDelay is added to each fsync of a slow disk.
	syncDelay = 700 * time.Millisecond
	// slowFrom is the lowest latency of a slow write.
	slowFrom = syncDelay / 2
	// stableFor is how long latency must be normal at the end of a round to count as recovered.
	stableFor = 2 * time.Second

	slowDisk = "slow-disk"
)

// knownWays describes the values of -ways.
var knownWays = map[string]struct {
	// gear are the kinds of package faults that need the same network and disks.
	gear []string
	// observe is the default for -observe.
	observe time.Duration
	// partial means that every node still serves, so the latency of all writes can return to normal.
	partial bool
}{
	"holder":       {},
	"start":        {},
	"restart":      {},
	"none":         {observe: 4 * time.Second},
	"kill":         {observe: 4 * time.Second},
	"freeze":       {observe: 4 * time.Second},
	"stop":         {observe: 4 * time.Second},
	"isolate":      {observe: 4 * time.Second, gear: []string{"isolate"}},
	faults.CutLink: {observe: 8 * time.Second, gear: []string{faults.CutLink}, partial: true},
	slowDisk:       {observe: 13 * time.Second, gear: []string{"slow-fsync"}, partial: true},
}

// lose starts a cluster and measures one fault.
func (s server) lose(ctx context.Context, way, dir string, opts options) (o outcome, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return o, err
	}
	gear, err := faults.NewGear(knownWays[way].gear, nodes, dir)
	if err != nil {
		return o, err
	}
	defer func() { err = errors.Join(err, gear.Close(), os.RemoveAll(dir)) }()
	c, err := faults.New(faults.Options{Binary: s.binary, Nodes: nodes, Dir: dir, Args: s.args, Network: gear.Network, Disks: gear.Disks})
	if err != nil {
		return o, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	start, cancel := context.WithTimeout(ctx, startWithin)
	defer cancel()
	began := time.Now()
	if err := c.Start(start); err != nil {
		return o, err
	}
	switch way {
	case "start":
		o.longest = time.Since(began)
		return o, nil
	case "restart":
		o.longest, err = restart(start, c)
		return o, err
	case "holder":
		o.longest, err = pass(ctx, c)
		return o, err
	}
	if knownWays[way].partial && s.shards > 1 {
		if err := s.awaitSpread(start, c); err != nil {
			return o, err
		}
	}
	return s.measure(ctx, way, c, gear, opts)
}

// restart kills all nodes, and returns the time from their start until all are healthy.
func restart(ctx context.Context, c *faults.Cluster) (time.Duration, error) {
	for _, n := range c.Nodes {
		if err := n.Kill(); err != nil {
			return 0, err
		}
	}
	began := time.Now()
	err := c.Start(ctx)
	return time.Since(began), err
}

// awaitSpread waits until as many nodes as possible lead a data shard. Before that, a fault might miss the
// data leaders.
func (s server) awaitSpread(ctx context.Context, c *faults.Cluster) error {
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		leaders := 0
		for _, n := range c.Nodes {
			if led, err := n.ShardsLed(ctx); err == nil && led > 0 {
				leaders++
			}
		}
		if leaders >= min(s.shards, nodes) {
			return nil
		}
	}
	return fmt.Errorf("wait for balanced leaders: %w", ctx.Err())
}

// measure injects a fault while clients write.
func (s server) measure(ctx context.Context, way string, c *faults.Cluster, gear *faults.Gear, opts options) (o outcome, err error) {
	writers, stop, err := write(ctx, c, opts.clients)
	if err != nil {
		return o, err
	}
	time.Sleep(settle)
	leader, err := s.leading(ctx, c)
	if err != nil {
		return o, errors.Join(err, stop())
	}
	for _, w := range writers {
		w.reset()
	}
	if err := take(ctx, way, c, gear, leader); err != nil {
		return o, errors.Join(err, stop())
	}
	began, observe := time.Now(), cmp.Or(opts.observe, knownWays[way].observe)
	time.Sleep(observe)
	pauses := make([]time.Duration, len(writers))
	for i, w := range writers {
		pauses[i] = w.longest()
	}
	err = stop() // records the writes in flight
	for i, w := range writers {
		normal := w.normalAfter(began)
		if way == slowDisk {
			pauses[i] = normal
		}
		o.longest, o.normal = max(o.longest, pauses[i]), max(o.normal, normal)
		if pauses[i] >= hitFrom {
			o.hit++
		}
	}
	o.unrecovered = o.normal > max(0, observe-stableFor)
	return o, errors.Join(err, c.Nodes[leader].Thaw())
}

// take injects a fault at the leader, node.
func take(ctx context.Context, way string, c *faults.Cluster, gear *faults.Gear, node int) error {
	switch way {
	case "none":
		return nil
	case "kill":
		return c.Nodes[node].Kill()
	case "freeze":
		return c.Nodes[node].Freeze()
	case "isolate":
		return gear.Network.Isolate(node)
	case faults.CutLink:
		return gear.Network.CutBoth(c.LeaderLink(ctx, node))
	case slowDisk:
		gear.Disks.DelaySyncs(node, syncDelay)
		return nil
	case "stop":
		_, err := c.Nodes[node].Terminate()
		return err
	}
	return fmt.Errorf("no way %q", way)
}

// leading returns the node that leads: the one shard, or where there are several the
// cluster, with some of the shards.
func (s server) leading(ctx context.Context, c *faults.Cluster) (int, error) {
	for i, n := range c.Nodes {
		if led, err := n.ShardsLed(ctx); err == nil && s.shards == 1 && led == 1 {
			return i, nil
		}
	}
	for i, n := range c.Nodes {
		client, err := faults.Dial(n.Client)
		if err != nil {
			return 0, err
		}
		status, err := client.Status(ctx, n.Client)
		if err = errors.Join(err, client.Close()); err != nil {
			return 0, err
		}
		if status.Leader == status.Header.MemberId {
			return i, nil
		}
	}
	return 0, errors.New("nobody leads")
}
