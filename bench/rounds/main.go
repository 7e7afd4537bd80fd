// Command rounds compares servers by running bench against each in alternating rounds, so
// that background noise affects them equally.
//
//	go run ./bench/rounds -results /tmp/results
//	go run ./bench/rounds -rounds 3 -for 1s -only 'put-*,lock-1'
//	go run ./bench/rounds -work put,get -nodes 3 -clients 512 -shards 1,4 \
//	    'etcd=/tmp/etcd' 'latchkey=latchkey --initial-splits {}'
//
// Each argument names a server command that accepts etcd's flags. {} expands to the split
// keys that a workload needs, and {4} to those for four shards. Without arguments, rounds
// builds etcd and Latchkey, and adds Redis and ZooKeeper if they are installed.
//
// It prints Markdown tables of medians and per-round ratios to the first server, omitting
// an interrupted round. See bench/README.md.
//
// # Workloads
//
// summary-* has the headline workloads, each on a fresh cluster. summary-client runs five times as long as -for, and
// summary-put twice as long, because short runs of these end before the store compacts or has all its keys.
//
// If a lock-cycle workload has a column with several shards, each session chooses among 32 locks all over the keyspace
// (bench -scatter). Sharded clusters then warm up for at least ten seconds, so that the sessions have registered with most
// shards.
//
// stream-secure is stream-2048 with TLS for clients and peers, and a user who may only access the benchmark's prefix.
//
// shards-* compares 16 shards with etcd on one cluster per round. Before it measures, rounds waits until the leaders are
// spread evenly. If the command has --preferred-leaders=node=n1, it waits until that node leads all shards. The nodes are
// named n1, n2 and so on. Spreading starts after ten election timeouts, so --election-timeout 500 shortens the wait.
//
// The HTTP waiters workload needs `ulimit -n` above 10,000. heartbeat includes compactions only with -warmup 10s -for 20s
// or more.
//
// # Production settings
//
// production-* runs the load of stream-2048 on three nodes with four shards, and prints each rate's ratio to
// production-plain. A server that counts its calls on lock streams also gets a row with the share that ran in call groups,
// and the main reasons why the others did not. Every row fails unless each shard applies at least 1/16 of the writes, and
// unless its setting has taken effect:
//
//	tls      TLS for clients and peers. The clients must connect with TLS, and all peer URLs must use it
//	user     a user who may only access the locks' prefix. Its read of another key must be denied
//	quota    an enforced quota on that prefix's bytes, keys and write rate. It must count writes and reject none
//	tracing  1% of the calls go to an OTLP collector in rounds. It must have spans for about 1% of the acquires
//	all      all four
//
// # Profiles
//
// -profiles DIR profiles each node that rounds starts, from the end of the warm-up. It skips idle and open-loop-*.
// Profiling costs CPU time, so take figures from another run. This merges all nodes and rounds of one workload and server:
//
//	go tool pprof -top /tmp/profiles/production-all.latchkey.*.pprof
//
// To include the kernel and the Go runtime's own threads, use `perf record -g -p PID`.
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
	rounds           int
	duration, warmup time.Duration
	results, jars    string
	profiles         string
	driver           string
	pooled           time.Duration
	rates            rateLists
	groups           []group
	servers          []server
	notes            []string
}

func main() {
	rig.Main("rounds", func(ctx context.Context, args []string, out io.Writer) error {
		return run(ctx, args, out, os.Stderr)
	})
}

func parse(args []string, out io.Writer) (options, error) {
	o := options{rates: rateLists{}}
	f := flag.NewFlagSet("rounds", flag.ContinueOnError)
	f.SetOutput(out)
	f.IntVar(&o.rounds, "rounds", 5, "`number` of rounds")
	f.DurationVar(&o.duration, "for", 2*time.Second, "how long each figure is measured")
	f.DurationVar(&o.warmup, "warmup", 500*time.Millisecond, "how long each work runs before")
	f.StringVar(&o.results, "results", "", "`folder` to write RESULTS.md, results.json and charts to")
	f.StringVar(&o.profiles, "profiles", "", "`folder` to write a CPU profile of each node, figure and round to")
	f.StringVar(&o.jars, "jars", "/usr/share/java", "`folder` with Debian's packages of ZooKeeper")
	f.StringVar(&o.driver, "driver", "", "`binary` of bench to use instead of building it")
	f.DurationVar(&o.pooled, "pooled", time.Minute, "how long open-loop-* measures each rate, over all rounds")
	f.Func("rates", "comma-separated `rates` of open-loop-* in cycles per second, or NAME=RATES for one server; may be repeated (default "+defaultRates+")", o.rates.set)
	only := f.String("only", "", "comma-separated `patterns` of the keys of figures to measure, such as put-*; an unknown one lists them")
	works := f.String("work", "", "comma-separated kinds of `work` to measure instead of the figures")
	nodes := f.Int("nodes", 1, "`number` of nodes of each server, for -work")
	clients := f.Int("clients", 64, "`number` of clients, for -work")
	shards := f.String("shards", "", "comma-separated `numbers` of shards, instead of each figure's own; 1 for -work")
	attached := &running{store: "etcd", lockAPI: true, close: func() error { return nil }}
	f.Func("attach", "`address,pid,data-dir` of a running Latchkey node to measure; repeat it for each node", func(text string) error { return attach(attached, text) })
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if o.rounds < 1 || *nodes < 1 || *clients < 1 || o.duration <= 0 || o.pooled <= 0 || o.warmup < 0 {
		return o, errors.New("rounds, nodes, clients, for and pooled must be positive")
	}
	o.groups = figures
	if *works != "" {
		o.groups = []group{adhoc(strings.Split(*works, ","), *nodes, *clients)}
	}
	if *shards != "" {
		numbers, err := rig.Integers(*shards)
		if err != nil {
			return o, err
		}
		o.groups = withShards(o.groups, numbers)
	}
	var err error
	if o.groups, err = choose(o.groups, *only); err != nil {
		return o, err
	}
	if len(attached.nodes) > 0 {
		o.servers = []server{{name: "attached", attached: attached}}
		o.notes = []string{fmt.Sprintf("nodes of the attached cluster, in every figure: %d", len(attached.nodes))}
	}
	for _, arg := range f.Args() {
		name, command, ok := strings.Cut(arg, "=")
		if !ok || command == "" {
			return o, fmt.Errorf("%q is not name=command", arg)
		}
		if slices.ContainsFunc(o.servers, func(s server) bool { return s.name == name }) {
			return o, fmt.Errorf("%q is there twice", name)
		}
		o.servers = append(o.servers, server{name: name, command: strings.Fields(command)})
	}
	if len(o.servers) > 0 && !slices.ContainsFunc(o.groups, func(g group) bool { return len(g.variants(o.servers)) > 0 }) {
		return o, errors.New("these figures need a Latchkey command with '--initial-splits {}'")
	}
	return o, nil
}

// run measures. What fails is told at the end; the rest is printed all the same.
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
	dir, err := os.MkdirTemp("", "latchkey-rounds-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if o.driver == "" {
		if o.driver, err = rig.Build(ctx, dir, "bench", ".", "./bench"); err != nil {
			return err
		}
	}
	if len(o.servers) == 0 {
		if o.servers, err = buildServers(ctx, dir); err != nil {
			return err
		}
		rivals, notes := installed(o.jars)
		o.servers, o.notes = append(o.servers, rivals...), notes
	}
	if err := o.rates.check(o.servers); err != nil {
		return err
	}
	r := report{Date: time.Now().UTC(), Seconds: o.duration.Seconds()}
	r.setMachine()
	b := bench{options: o, dir: dir, progress: progress}
	for r.Rounds < o.rounds {
		samples, err := b.round(ctx, r.Rounds)
		if err != nil && r.Rounds == 0 {
			return err
		}
		if err != nil {
			o.notes = append(o.notes, fmt.Sprintf("of %d rounds %d were finished: %v", o.rounds, r.Rounds, err))
			break
		}
		r.Samples = append(r.Samples, samples...)
		r.Rounds++
	}
	p := page{report: r, groups: o.groups, servers: o.servers, notes: o.notes}
	if _, err := io.WriteString(out, p.markdown("")); err != nil {
		return err
	}
	if o.results != "" {
		if err := p.write(o.results); err != nil {
			return err
		}
	}
	return r.failures()
}
