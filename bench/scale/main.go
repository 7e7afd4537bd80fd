// Command scale measures how the throughput of Latchkey and etcd changes with the number of nodes.
//
//	go run ./bench/scale -chart docs/reference/charts/scale.svg
//	go run ./bench/scale -rows nine -work mutex,client -latchkey old=/tmp/old,new=/tmp/new
//	go run ./bench/scale -latency -for 3s
//
// All nodes share one machine, so each gets a cgroup with the same small CPU cap, in place of a machine of its own.
// A row is a cluster that clients saturate with lock cycles. Its reference is three Latchkey nodes with one shard,
// which run the same workload at the same time. They use the row's binary, or for etcd the first one of -latchkey.
//
// The command prints each sample to standard error, and at the end a Markdown table of medians over alternating rounds:
//
//	Ratio       the row's lock cycles per second, divided by those of the reference
//	Server CPU  the CPU time of all nodes per cycle. With caps, it excludes the time that idle nodes use
//	p50, p99    the latency of a cycle: an acquire and a release. With caps, it is mostly time spent in queues
//	Caps used   the mean share of its cap that a node uses. A low share means that a few nodes limit the cluster
//	Machine     the share of all cores that is busy. Above 90% in a sample, the machine is overloaded, and limits
//	            the nodes before their caps do
//	Errors      the failed cycles of the row and its reference, in all rounds together
//
// With -latency there are no caps and no reference, and a few clients run one cycle at a time each.
// By default it then runs mutex and client on the rows three and nine, with 1, 9 and 63 clients, and needs no root.
//
// The caps need Linux, and permission to create cgroups with the CPU controller, which usually means root. Both cgroup
// versions work, and -cgroup names another parent for them. The command removes its nodes and cgroups when it ends, unless
// it gets SIGKILL. A full run takes about eight minutes.
//
// # Rows
//
//	nine            nine nodes with three shards. By default it runs all workloads, and the other rows only mutex
//	nine-unsharded  nine nodes with one shard
//	six             six nodes with two shards
//	etcd            nine etcd nodes
//	separate        three separate clusters like the reference, which shows perfect scaling
//	three           a cluster like the reference, which shows the noise. It runs only if you name it
//	etcd-three      three etcd nodes. It runs only if you name it
//
// Latchkey clusters of over three nodes have a replication factor of 3, and three voters in the system shard. nine:9 gives
// a row nine shards, and nine:9@old runs it only with the binary named old. The nodes inherit the command's environment.
//
// # Workloads
//
// The clients are part of the command, so -latchkey changes only the servers.
//
//	mutex        concurrency.Mutex: 128 goroutines per node, on 8 clients per cluster that call all nodes in turn
//	client       the Go client without routing, with one session: 256 goroutines and 2 clients per node
//	do           the Go client's Dial and Do: 256 goroutines and 2 clients per node. The target for nine nodes is 1.5
//	do-services  the same with a connection per service: 32 goroutines and clients per node. The target is 1.75
//	services     concurrency.Mutex with a connection per service: 128 goroutines and clients per node
//
// # Method
//
// Three details make the ratios meaningful:
//
//   - A machine's speed can drift by a third within seconds, so the reference runs at the same time as each row.
//   - The nodes run under SCHED_BATCH, because separate machines do not preempt each other at every message.
//   - The CPU time of an idle node is added to the cap, because the cap does not slow heartbeats.
//
// Single samples still vary by 20%, so compare medians. A cycle waits for seconds in a saturated cluster, so a shorter -for
// or -warmup distorts the ratios. If the table reports an overloaded machine, stop other work, or lower -cap.
//
// -profiles DIR writes a CPU profile of each node and sample, named BINARY.ROW.WORK.ROUND.NODE.pprof. The reference's files
// begin with "reference.".
//
// The simulator counts the messages and bytes that the busiest node handles per operation, with up to 24 nodes:
//
//	go test -tags integration,soak -cpu 2 -v ./internal/test/sim -run TestTraffic
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"syscall"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

func main() {
	// A closed output must not end the process before it has removed its nodes.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	// The clients share the cores with the nodes, so they trade memory for CPU time.
	debug.SetGCPercent(400)
	rig.Main("scale", func(ctx context.Context, args []string, out io.Writer) error {
		return run(ctx, args, out, os.Stderr)
	})
}

// bench runs the measurements.
type bench struct {
	options
	// dir holds the binaries and the nodes' directories.
	dir string
	// cgroups is nil with -latency.
	cgroups  *hierarchy
	progress io.Writer
	samples  []sample
}

// run measures and prints. After a failure or a signal it still prints what it has measured.
func run(ctx context.Context, args []string, out, progress io.Writer) (err error) {
	o, err := parse(args, out)
	if err != nil {
		return err
	}
	b := &bench{options: o, progress: progress}
	if !o.latency {
		if b.cgroups, err = openHierarchy(o.cgroup); err != nil {
			return err
		}
	}
	if b.dir, err = os.MkdirTemp("", "latchkey-scale-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	if err := b.prepare(ctx); err != nil {
		return err
	}
	failed := b.measureRounds(ctx)
	if len(b.samples) == 0 {
		return failed
	}
	table := throughputTable
	if o.latency {
		table = latencyTable
	}
	_, err = io.WriteString(out, table(b.samples))
	if o.chart != "" {
		err = errors.Join(err, os.WriteFile(o.chart, []byte(chart(b.samples).SVG()), 0o644))
	}
	return errors.Join(failed, err)
}

// prepare builds the missing binaries, and sets what the nodes inherit from this process.
func (b *bench) prepare(ctx context.Context) error {
	for _, r := range b.rows {
		if err := errors.Join(r.binary.build(ctx, b.dir), r.reference.build(ctx, b.dir)); err != nil {
			return err
		}
	}
	if b.profiles != "" {
		if err := os.MkdirAll(b.profiles, 0o755); err != nil {
			return err
		}
	}
	if b.latency {
		return nil
	}
	// This process has read GOMAXPROCS already, so only the nodes are affected.
	return errors.Join(os.Setenv("GOMAXPROCS", "1"), scheduleAsBatch())
}

// measureRounds goes on after a failed row, and returns all failures.
func (b *bench) measureRounds(ctx context.Context) (failed error) {
	rows := slices.Clone(b.rows)
	for round := 1; round <= b.rounds; round++ {
		for _, r := range rows {
			err := b.measureRow(ctx, r, round)
			if err != nil {
				err = fmt.Errorf("round %d, %s %s: %w", round, r.binary.name, r.name, err)
			}
			failed = errors.Join(failed, err)
			if ctx.Err() != nil {
				return errors.Join(failed, context.Cause(ctx))
			}
			if err != nil {
				b.say(err.Error())
			}
		}
		// Drift of the machine then affects the first and the last row equally.
		slices.Reverse(rows)
	}
	return failed
}

func (b *bench) say(line string) {
	_, _ = fmt.Fprintln(b.progress, line) // progress is optional
}
