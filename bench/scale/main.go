// Command scale measures how the capacity of etcd and Latchkey changes with the number of nodes.
//
//	go run ./bench/scale -chart docs/reference/charts/scale.svg
//	go run ./bench/scale -rounds 1 -for 2s -nodes 3,6 -skip etcd,oracle
//
// Latchkey gets as many shards as nodes, and each node leads one. Each client acquires and releases a lock
// of its own, and the clients grow with the nodes. They use concurrency.Mutex on any node, or package
// client with routing. For comparison, the same number of nodes also run as independent clusters of the first size, with
// routing clients. The first size also runs with one shard. The command prints Markdown tables of medians over alternating rounds:
//
//	Busiest node  the highest CPU time of one node per lock cycle. All nodes share the cores of one machine,
//	              so total throughput cannot show scaling. On separate machines, capacity is the inverse of this.
//	Capacity      that inverse, relative to the first cluster size in the same round
//	Busiest/median
//	              the busiest node's CPU time against that of the median node of the same run; 1 is an even load
//	Data          the most data on one node for a fixed set of keys, relative to the first cluster size: the
//	              logical size of its shards for Latchkey, the database size for etcd
//	Oracle        the requests per second that one member gets from the revision oracle on another node of an
//	              otherwise idle cluster, and the CPU time of the oracle's node per request, in one run. A real
//	              load has at most about one request in flight per shard.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// maxNodes keeps at least eight of the driver's 256 key prefixes on each shard.
const maxNodes = 32

// parts are the names that -skip accepts.
var parts = []string{"etcd", "unsharded", "mutex", "routing", "independent", "oracle"}

// options are the command line.
type options struct {
	etcd, latchkey, chart   string
	sizes                   []int
	skip                    []string
	rounds, clients, factor int
	voters                  int
	duration, warmup        time.Duration
}

func main() {
	rig.Main("scale", func(ctx context.Context, args []string, out io.Writer) error {
		return run(ctx, args, out, os.Stderr)
	})
}

func parse(args []string, out io.Writer) (options, error) {
	var o options
	f := flag.NewFlagSet("scale", flag.ContinueOnError)
	f.SetOutput(out)
	f.StringVar(&o.etcd, "etcd", "", "`path` of etcd; by default it is built")
	f.StringVar(&o.latchkey, "latchkey", "", "`path` of Latchkey; by default it is built")
	f.StringVar(&o.chart, "chart", "", "`file` to write the SVG chart to")
	sizes := f.String("nodes", "3,6,9", "comma-separated cluster `sizes`; the first is the baseline")
	skip := f.String("skip", "", "comma-separated `parts` to omit: "+strings.Join(parts, ", "))
	f.IntVar(&o.rounds, "rounds", 3, "`number` of rounds")
	f.IntVar(&o.clients, "clients", 32, "`number` of clients per node")
	f.IntVar(&o.factor, "factor", 3, "Latchkey's replication `factor`; 0 puts every shard on every node")
	f.IntVar(&o.voters, "system-voters", 3, "`number` of voters of Latchkey's system shard; all nodes vote if it is below the factor")
	f.DurationVar(&o.duration, "for", 4*time.Second, "how long to measure each workload")
	f.DurationVar(&o.warmup, "warmup", 1500*time.Millisecond, "how long each workload runs before")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if o.rounds < 1 || o.clients < 1 || o.duration <= 0 || o.factor < 0 || o.warmup < 0 {
		return o, errors.New("rounds, clients and for must be positive, and factor and warmup must not be negative")
	}
	for size := range strings.SplitSeq(*sizes, ",") {
		n, err := strconv.Atoi(size)
		if least := max(2, o.factor); err != nil || n < least || n > maxNodes || slices.Contains(o.sizes, n) {
			return o, fmt.Errorf("invalid size %q in -nodes: expected distinct numbers from %d to %d", size, least, maxNodes)
		}
		o.sizes = append(o.sizes, n)
	}
	o.skip = strings.FieldsFunc(*skip, func(r rune) bool { return r == ',' })
	for _, part := range o.skip {
		if !slices.Contains(parts, part) {
			return o, fmt.Errorf("unknown part %q in -skip: expected %s", part, strings.Join(parts, ", "))
		}
	}
	return o, nil
}

func (o options) skips(part string) bool { return slices.Contains(o.skip, part) }

// run measures and prints. After a failure it still prints what it has measured.
func run(ctx context.Context, args []string, out, progress io.Writer) (err error) {
	o, err := parse(args, out)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "latchkey-scale-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	b := &bench{options: o, dir: dir, progress: progress}
	if err := b.build(ctx); err != nil {
		return err
	}
	r := report{sizes: o.sizes, clients: o.clients}
	failed := b.measureLocks(ctx, &r)
	if !o.skips("oracle") {
		failed = errors.Join(failed, b.measureOracles(ctx, &r))
	}
	_, err = io.WriteString(out, r.markdown())
	if o.chart != "" && len(r.samples) > 0 {
		err = errors.Join(err, os.WriteFile(o.chart, []byte(r.chart().SVG()), 0o644))
	}
	return errors.Join(failed, err)
}

// bench runs the measurements.
type bench struct {
	options
	// dir holds the binaries and the nodes' directories, and driver is the binary of command bench.
	dir, driver string
	progress    io.Writer
}

func (b *bench) build(ctx context.Context) (err error) {
	if b.etcd == "" && !b.skips("etcd") {
		if b.etcd, err = rig.BuildEtcd(ctx, b.dir); err != nil {
			return err
		}
	}
	if b.latchkey == "" {
		if b.latchkey, err = rig.BuildLatchkey(ctx, b.dir); err != nil {
			return err
		}
	}
	b.driver, err = rig.Build(ctx, b.dir, "bench", ".", "./bench")
	return err
}

func (b *bench) say(format string, args ...any) {
	_, _ = fmt.Fprintf(b.progress, format+"\n", args...) // progress is optional
}
