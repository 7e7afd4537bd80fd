// Command neighbours runs careless clients, one at a time, beside a victim: 20 clientv3 sessions with a 5 s TTL
// that do lock cycles. Each run has a new cluster, and the neighbour has a process of its own.
//
//	go run ./bench/neighbours -etcd /tmp/etcd -latchkey /tmp/latchkey
//
// Each line of the output has the victim's lost sessions, failed calls and longest gap between two cycles of a
// session, the highest peak memory of a node, the nodes' CPU time, and the outcomes of the neighbour's calls.
//
// Each case runs on one node and on three, where Latchkey has four shards. Servers get 2,048 files and GOMEMLIMIT=819MiB,
// the soft limit that Latchkey sets in a 1 GiB container. Latchkey's budgets are those of that container too, and -memory
// sets another limit. A run stops if a node exceeds 3 GiB.
//
// -cases selects neighbours. To measure how their cost grows, compare the CPU time with that of -percent 10, less that of
// the case none. Pass -sessions 0 in these runs, so that the CPU time does not include the victim's lock cycles.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// options are the command line.
type options struct {
	etcd, latchkey string
	cases          []string
	nodes          []int
	duration       time.Duration
	// percent scales the size of each neighbour.
	percent   int
	sessions  int
	memoryMiB int64
	// endpoints is set in the neighbour's process.
	endpoints string
}

func main() { rig.Main("neighbours", run) }

func parse(args []string, out io.Writer) (o options, _ error) {
	f := flag.NewFlagSet("neighbours", flag.ContinueOnError)
	f.SetOutput(out)
	f.StringVar(&o.etcd, "etcd", "", "`path` of etcd")
	f.StringVar(&o.latchkey, "latchkey", "", "`path` of latchkey")
	cases := f.String("cases", strings.Join(slices.Sorted(maps.Keys(neighbours)), ","), "comma-separated `neighbours`")
	nodes := f.String("nodes", "1,3", "comma-separated cluster `sizes`; with several nodes Latchkey has four shards")
	f.DurationVar(&o.duration, "for", 10*time.Second, "how long each neighbour runs")
	f.IntVar(&o.percent, "percent", 100, "size of the neighbours, to measure how their cost grows")
	f.IntVar(&o.sessions, "sessions", 20, "sessions of the victim; 0 measures the cost of the neighbour alone")
	f.Int64Var(&o.memoryMiB, "memory", 1024, "memory limit of each node in `MiB`")
	f.StringVar(&o.endpoints, "endpoints", "", "run only the neighbour, against these `addresses` of an empty cluster")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	o.cases = strings.Split(*cases, ",")
	for _, name := range o.cases {
		if _, ok := neighbours[name]; !ok {
			return o, fmt.Errorf("unknown case %q; -h lists the cases", name)
		}
	}
	for text := range strings.SplitSeq(*nodes, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return o, fmt.Errorf("-nodes: %q is not a positive number", text)
		}
		o.nodes = append(o.nodes, n)
	}
	if o.etcd == "" && o.latchkey == "" && o.endpoints == "" {
		return o, errors.New("pass -etcd, -latchkey or both")
	}
	return o, nil
}

func run(ctx context.Context, args []string, out io.Writer) error {
	o, err := parse(args, out)
	if err != nil {
		return err
	}
	if o.endpoints != "" {
		return misbehave(ctx, o, out)
	}
	for _, nodes := range o.nodes {
		for _, name := range o.cases {
			for _, s := range []server{{"etcd", o.etcd, nodes}, {"latchkey", o.latchkey, nodes}} {
				if s.binary == "" || s.name == "etcd" && neighbours[name].lockAPI {
					continue
				}
				result, err := s.measure(ctx, name, o)
				if err != nil {
					return fmt.Errorf("%s on %d nodes of %s: %w", name, nodes, s.name, err)
				}
				if _, err := fmt.Fprintf(out, "%-12s %-8s nodes=%d %s\n", name, s.name, nodes, result); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
