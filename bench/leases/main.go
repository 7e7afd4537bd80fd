// Command leases measures one node with very many leases.
//
//	go run ./bench/leases
//	go run ./bench/leases -binary /tmp/latchkey -leases 100000 -expiring 10000 -within 15s
//
// It prints two lines, each from a new node:
//
//	memory  the resident/anonymous memory in MiB when idle, after -leases grants without keys, and after a restart.
//	        The last two are the highest readings within -settle.
//	expiry  -expiring leases with one key each reach their deadlines within about a second. "last" is the
//	        time from the last deadline to the last delete event. "p50" and "max" are the delays of single
//	        leases. Meanwhile -renewed leases with a TTL of five seconds are kept alive.
//
// The command fails if a lease expires early, or if a renewed lease is lost.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/e2e/faults"
)

const (
	// clients is the number of concurrent requests.
	clients = 512
	// startTimeout bounds the start of the node.
	startTimeout = 2 * time.Minute
)

// options are the command line.
type options struct {
	binary                    string
	leases, expiring, renewed int
	settle, within            time.Duration
}

func main() { rig.Main("leases", run) }

func parse(args []string, out io.Writer) (options, error) {
	var o options
	f := flag.NewFlagSet("leases", flag.ContinueOnError)
	f.SetOutput(out)
	f.StringVar(&o.binary, "binary", "", "`path` of a server that takes etcd's flags; by default Latchkey is built")
	f.IntVar(&o.leases, "leases", 1_000_000, "`number` of leases for the memory measurement, 0 to skip it")
	f.IntVar(&o.expiring, "expiring", 100_000, "`number` of leases that expire together, 0 to skip that measurement")
	f.IntVar(&o.renewed, "renewed", 1000, "`number` of leases that are kept alive meanwhile")
	f.DurationVar(&o.settle, "settle", 15*time.Second, "how long to sample the memory")
	f.DurationVar(&o.within, "within", time.Minute, "`time` from the first grant to the common deadline")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if min(o.leases, o.expiring, o.renewed) < 0 || o.settle < 0 || o.within <= 0 {
		return o, errors.New("leases, expiring, renewed and settle must not be negative, and within must be positive")
	}
	return o, nil
}

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	o, err := parse(args, out)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "latchkey-leases-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if o.binary == "" {
		if o.binary, err = rig.BuildLatchkey(ctx, dir); err != nil {
			return err
		}
	}
	if o.leases > 0 {
		if err := o.onNode(ctx, dir, out, o.memory); err != nil {
			return fmt.Errorf("memory: %w", err)
		}
	}
	if o.expiring > 0 {
		if err := o.onNode(ctx, dir, out, o.expiry); err != nil {
			return fmt.Errorf("expiry: %w", err)
		}
	}
	return nil
}

// measurement returns a line of results.
type measurement func(ctx context.Context, n *faults.Node, c *clientv3.Client) (string, error)

// onNode runs a measurement on a new node and prints its line.
func (o options) onNode(ctx context.Context, dir string, out io.Writer, measure measurement) (err error) {
	if dir, err = os.MkdirTemp(dir, "node-"); err != nil {
		return err
	}
	cluster, err := faults.New(faults.Options{Binary: o.binary, Nodes: 1, Dir: dir})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	if err := start(ctx, cluster.Nodes[0]); err != nil {
		return err
	}
	c, err := faults.Dial(cluster.Endpoints()...)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	line, err := measure(ctx, cluster.Nodes[0], c)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(out, line)
	return err
}

func start(ctx context.Context, n *faults.Node) error {
	if err := n.Launch(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return n.AwaitHealthy(ctx)
}

// each calls fn for 0 to n-1 from all clients, until the first error.
func each(ctx context.Context, n int, fn func(ctx context.Context, i int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	var next atomic.Int64
	for range clients {
		g.Go(func() error {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				if err := fn(ctx, i); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return g.Wait()
}
