package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// setupTimeout bounds the start of a cluster, with the wait for its leaders and its data.
	setupTimeout = 2 * time.Minute
	// The data set has keysPerPrefix keys under each of the driver's key prefixes.
	prefixes      = 256
	keysPerPrefix = 8
	valueSize     = 1024
)

// cluster is a cluster in a directory of its own.
type cluster struct {
	*faults.Cluster

	server server
	// voters is the cap on the system shard's voters, or 0.
	voters int32
	// clients has a client of each node.
	clients []*clientv3.Client
}

// withCluster lays out a cluster, calls fn, and removes the cluster. fn starts the nodes.
func (b *bench) withCluster(kind server, nodes int, fn func(*cluster) error) (err error) {
	o := faults.Options{Binary: b.etcd, Nodes: nodes}
	if kind == oneShard {
		o.Binary = b.latchkey
	}
	if kind == shardPerNode {
		o.Binary, o.Args = b.latchkey, []string{"--initial-splits", rig.Splits(nodes)}
		if b.factor > 0 {
			o.Args = append(o.Args, "--replication-factor", strconv.Itoa(b.factor))
		}
	}
	if o.Dir, err = os.MkdirTemp(b.dir, "nodes-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.Dir)) }()
	c := &cluster{server: kind}
	if b.factor > 0 && b.voters >= b.factor && b.voters < nodes {
		c.voters = int32(b.voters) //nolint:gosec // below maxNodes
	}
	if c.Cluster, err = faults.New(o); err != nil {
		return err
	}
	defer func() {
		for _, client := range c.clients {
			_ = client.Close()
		}
		err = errors.Join(err, c.Close())
	}()
	return fn(c)
}

// withClusters is like withCluster for one cluster of each size.
func (b *bench) withClusters(kind server, sizes []int, fn func([]*cluster) error) error {
	if len(sizes) == 0 {
		return fn(nil)
	}
	return b.withCluster(kind, sizes[0], func(c *cluster) error {
		return b.withClusters(kind, sizes[1:], func(others []*cluster) error { return fn(append(others, c)) })
	})
}

// prepare starts the nodes and returns the result of fill.
func (c *cluster) prepare(ctx context.Context) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	if err := c.Start(ctx); err != nil {
		return 0, err
	}
	if err := c.ready(ctx); err != nil {
		return 0, err
	}
	return c.fill(ctx)
}

// ready waits until all launched nodes are healthy and each leads one shard, and connects to them.
func (c *cluster) ready(ctx context.Context) (err error) {
	if err := c.AwaitHealthy(ctx); err != nil {
		return err
	}
	if c.clients, _, err = faults.DialEach(c.Cluster); err != nil || c.server != shardPerNode {
		return err
	}
	if err := c.capVoters(ctx); err != nil {
		return err
	}
	return poll(ctx, "each node to lead one shard", func() bool {
		return !slices.ContainsFunc(c.Nodes, func(n *faults.Node) bool {
			led, err := n.ShardsLed(ctx)
			return err != nil || led != 1
		})
	})
}

// capVoters sets the cap, if there is one, and waits until it has taken effect.
func (c *cluster) capVoters(ctx context.Context) error {
	if c.voters == 0 {
		return nil
	}
	conn := c.clients[0].ActiveConnection()
	if _, err := latchkeyv1.NewPlacementClient(conn).SetPlacement(ctx, &latchkeyv1.SetPlacementRequest{SystemVoters: &c.voters}); err != nil {
		return fmt.Errorf("cap the voters: %w", err)
	}
	return poll(ctx, "the standbys to give up their votes", func() bool {
		check, _ := latchkeyv1.NewChecksClient(conn).CheckCluster(ctx, &latchkeyv1.CheckClusterRequest{}) // a failure names no voters
		return len(check.GetSystemVoters()) == int(c.voters)
	})
}

func poll(ctx context.Context, what string, ok func() bool) error {
	for !ok() {
		if !timing.Sleep(ctx, 200*time.Millisecond) {
			return fmt.Errorf("wait for %s: %w", what, ctx.Err())
		}
	}
	return nil
}

// fill stores the data set and returns the most bytes that one node holds.
func (c *cluster) fill(ctx context.Context) (most int64, _ error) {
	value := strings.Repeat("v", valueSize)
	g, writing := errgroup.WithContext(ctx)
	g.SetLimit(32)
	for prefix := range prefixes {
		g.Go(func() error {
			var puts []clientv3.Op
			for i := range keysPerPrefix {
				puts = append(puts, clientv3.OpPut(fmt.Sprintf("bench/%02x/data/%d", prefix, i), value))
			}
			_, err := c.clients[prefix%len(c.clients)].Txn(writing).Then(puts...).Commit()
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return 0, fmt.Errorf("store keys: %w", err)
	}
	for i, n := range c.Nodes {
		err := poll(ctx, n.Name+" to hold its keys", func() bool {
			bytes, complete := c.held(ctx, i)
			most = max(most, bytes)
			return complete
		})
		if err != nil {
			return 0, err
		}
	}
	return most, nil
}

// held returns the bytes that a node holds, and whether they include its whole share of the data set.
func (c *cluster) held(ctx context.Context, node int) (bytes int64, complete bool) {
	if c.server == etcd {
		// etcd commits its database in batches, and a hash forces that.
		_, hashErr := c.clients[node].HashKV(ctx, c.Nodes[node].Client, 0)
		status, err := c.clients[node].Status(ctx, c.Nodes[node].Client)
		if err != nil || hashErr != nil {
			return 0, false
		}
		return status.DbSizeInUse, status.DbSizeInUse >= prefixes*keysPerPrefix*valueSize
	}
	list, _ := faults.ListShards(ctx, c.clients[node]) // without a list, no key is counted
	var keys int64
	for _, s := range list.GetShards() {
		keys += s.GetKeys()
		if slices.ContainsFunc(s.GetReplicas(), func(r *latchkeyv1.Replica) bool { return r.GetName() == c.Nodes[node].Name }) {
			bytes += s.GetBytes()
		}
	}
	return bytes, keys == prefixes*keysPerPrefix
}

// cpu returns the CPU time that each node has used.
func (c *cluster) cpu() (used []time.Duration, err error) {
	used = make([]time.Duration, len(c.Nodes))
	for i, n := range c.Nodes {
		if used[i], err = rig.CPU(n.PID()); err != nil {
			return nil, fmt.Errorf("%s: %w\n%s", n.Name, err, n.Log())
		}
	}
	return used, nil
}
