// Command calls times every call through each interface, and prints one table of the servers' CPU time per call.
//
//	go run ./bench/calls
//	go run ./bench/calls -only 'past-*,compact' -size 100000 -shards 1 \
//	    'etcd=/tmp/etcd' 'latchkey=latchkey --initial-splits {}'
//
// Each argument names a server command that accepts etcd's flags, and {} expands to the split keys. Without arguments,
// calls builds etcd and Latchkey. All servers run at the same time and get the same requests, one server after the other.
// The table has medians of the rounds, ratios to the first server, and the growth from a row's small size to ten times
// that.
//
// The rows cover etcd's services over gRPC and JSON, the lock API over gRPC, HTTP and the lock stream, and the admin reads.
// Calls that move data or leaders between nodes have no row. Most rows have one client. Ratios above 1.3 and growth above
// 15 are bold. The two rows *-bytes-per-key report memory instead of time. A run takes about five minutes.
//
//	-only      selects rows, and '?' lists them. A suffix such as .json names the interface
//	-size      the keys of the small store. Lists of locks have a tenth as many. The sizes of requests are fixed
//	-shards    the columns of a server with {}. The rows shards-* use the column with the most shards, but have 16 and 160
//	-nodes     the nodes of each server. All calls go to the first one, and the CPU time is that of all
//	-profiles  repeats each row for a CPU profile, which includes the row's preparation
//
// The default samples are short and can miss garbage collections, so confirm a figure with -for 500ms. Large calls, such
// as compact, include the background work that follows them. If a response is wrong, the cell stays empty and the exit
// status is 2.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// options are the command line.
type options struct {
	rounds, size, nodes int
	seed                uint64
	length              time.Duration
	profiles            string
	shards              []int
	rows                []row
	servers             []server
}

func main() {
	rig.Main("calls", func(ctx context.Context, args []string, out io.Writer) error {
		return run(ctx, args, out, os.Stderr)
	})
}

func parse(args []string, out io.Writer) (o options, err error) {
	f := flag.NewFlagSet("calls", flag.ContinueOnError)
	f.SetOutput(out)
	f.IntVar(&o.rounds, "rounds", 3, "`number` of rounds")
	f.IntVar(&o.size, "size", 10_000, "`number` of keys in the small store; the large one has ten times as many")
	f.IntVar(&o.nodes, "nodes", 1, "`number` of nodes of each server")
	f.Uint64Var(&o.seed, "seed", 1, "`number` that decides the shapes of the keys and the sizes of the values")
	f.DurationVar(&o.length, "for", 30*time.Millisecond, "about how long a server runs a row in each round")
	f.StringVar(&o.profiles, "profiles", "", "`folder` to write a CPU profile of each row, size and server to")
	only := f.String("only", "*", "comma-separated `patterns` of rows, such as past-*; an unknown one lists them")
	shards := f.String("shards", "1,4", "comma-separated `numbers` of shards")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if o.rounds < 1 || o.nodes < 1 || o.length <= 0 || o.size < minSize {
		return o, fmt.Errorf("rounds, nodes and for must be positive, and size at least %d", minSize)
	}
	if o.shards, err = rig.Integers(*shards); err != nil {
		return o, err
	}
	if o.rows, err = choose(allRows(), *only); err != nil {
		return o, err
	}
	for _, arg := range f.Args() {
		name, command, _ := strings.Cut(arg, "=")
		s := server{name: name, command: strings.Fields(command)}
		if len(s.command) == 0 {
			return o, fmt.Errorf("%q is not NAME=COMMAND", arg)
		}
		if slices.ContainsFunc(o.servers, func(other server) bool { return other.name == name }) {
			return o, fmt.Errorf("two servers are named %q", name)
		}
		o.servers = append(o.servers, s)
	}
	return o, nil
}

// run measures all rows. A failed row does not stop the others.
func run(ctx context.Context, args []string, out, progress io.Writer) (err error) {
	o, err := parse(args, out)
	if err != nil {
		return err
	}
	if o.profiles != "" {
		if err := os.MkdirAll(o.profiles, 0o755); err != nil {
			return err
		}
	}
	dir, err := os.MkdirTemp("", "latchkey-calls-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if len(o.servers) == 0 {
		if o.servers, err = buildServers(ctx, dir); err != nil {
			return err
		}
	}
	m := &measurement{options: o, dir: dir, progress: progress, results: results{}}
	for _, s := range sessionsOf(o.rows) {
		if ctx.Err() == nil {
			m.failures = append(m.failures, m.session(ctx, s))
		}
	}
	_, err = io.WriteString(out, m.results.table(o))
	return errors.Join(err, errors.Join(m.failures...), ctx.Err())
}
