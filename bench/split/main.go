// Command split measures an online split under lock load. For each size it starts a cluster with one
// shard, stores that many keys, and splits them in half while clients acquire and release locks on both
// sides of the split point.
//
//	go build -o /tmp/latchkey ./cmd/latchkey
//	go run ./bench/split -binary /tmp/latchkey -keys 100000,1000000
//
// It prints one line per round and size:
//
//	copy, frozen  the copy's duration and the pause of the shard, from the log of the node that copied
//	gap           the longest time without any acknowledged lock request, before and during the split
//	errors        the failed lock requests, before, during and after the split
//	p99           the latency of lock requests before, during and after the split
//	ratio         p99 during the split divided by p99 before it
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// options are the command line.
type options struct {
	binary                            string
	sizes                             []int
	nodes, clients, valueSize, rounds int
	// steady is how long the load runs before and after the split.
	steady time.Duration
}

func main() { rig.Main("split", run) }

func parse(args []string, out io.Writer) (options, error) {
	var o options
	f := flag.NewFlagSet("split", flag.ContinueOnError)
	f.SetOutput(out)
	f.StringVar(&o.binary, "binary", "latchkey", "`path` of the server")
	sizes := f.String("keys", "100000,1000000", "comma-separated `numbers` of keys")
	f.IntVar(&o.nodes, "nodes", 3, "`number` of nodes")
	f.IntVar(&o.clients, "clients", 16, "`number` of lock clients")
	f.IntVar(&o.valueSize, "value", 128, "size of a value in `bytes`")
	f.IntVar(&o.rounds, "rounds", 3, "`number` of rounds")
	f.DurationVar(&o.steady, "for", 5*time.Second, "how long to measure before and after the split")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	for size := range strings.SplitSeq(*sizes, ",") {
		n, err := strconv.Atoi(size)
		if err != nil || n < 2 {
			return o, fmt.Errorf("invalid size %q in -keys: expected a number above 1", size)
		}
		o.sizes = append(o.sizes, n)
	}
	if min(o.nodes, o.clients, o.valueSize, o.rounds) < 1 || o.steady <= 0 {
		return o, errors.New("nodes, clients, value, rounds and for must be positive")
	}
	return o, nil
}

func run(ctx context.Context, args []string, out io.Writer) error {
	o, err := parse(args, out)
	if err != nil {
		return err
	}
	for range o.rounds {
		for _, keys := range o.sizes {
			line, err := measure(ctx, o, keys)
			if err != nil {
				return fmt.Errorf("%d keys: %w", keys, err)
			}
			if _, err := fmt.Fprintln(out, line); err != nil {
				return err
			}
		}
	}
	return nil
}
