package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// options are the command line.
type options struct {
	rows                    []row
	chart, profiles, cgroup string
	rounds                  int
	duration, warmup        time.Duration
	// cores is each node's cap, which the kernel enforces in every period.
	cores  float64
	period time.Duration
	// latency selects the mode without caps, which runs each workload with each number of clients.
	latency bool
	clients []int
}

// binary is a server. Its path is empty until it is built, unless the user gave one.
type binary struct{ name, path string }

// build builds the binary in dir, unless it has a path.
func (b *binary) build(ctx context.Context, dir string) (err error) {
	switch {
	case b.path != "":
	case b.name == etcdName:
		b.path, err = rig.BuildEtcd(ctx, dir)
	default:
		b.path, err = rig.BuildLatchkey(ctx, dir)
	}
	return err
}

func parse(args []string, out io.Writer) (o options, err error) {
	f := flag.NewFlagSet("scale", flag.ContinueOnError)
	f.SetOutput(out)
	rows := f.String("rows", "", "comma-separated `rows`, each NAME[:SHARDS][@BINARY] (default "+defaultRows+
		"; with -latency "+latencyRows+")")
	works := f.String("work", "", "comma-separated `workloads` for all rows, of "+allWorkloads+"; by default each row has its own")
	latchkey := f.String("latchkey", "", "`path` of Latchkey, or several as NAME=PATH,NAME=PATH; by default it is built")
	etcd := f.String("etcd", "", "`path` of etcd; by default it is built")
	f.IntVar(&o.rounds, "rounds", 3, "`number` of rounds")
	f.DurationVar(&o.duration, "for", 7*time.Second, "how long to measure each workload")
	f.DurationVar(&o.warmup, "warmup", 4*time.Second, "how long each workload runs before")
	f.Float64Var(&o.cores, "cap", 0.07, "`cores` that each node may use, in addition to those of an idle node")
	f.DurationVar(&o.period, "period", 15*time.Millisecond, "`interval` in which the kernel enforces the cap")
	f.StringVar(&o.cgroup, "cgroup", "", "`directory` to create the nodes' cgroups in; by default the root of the CPU controller")
	f.BoolVar(&o.latency, "latency", false, "measure the latency of a few clients without caps")
	clients := f.String("clients", "1,9,63", "comma-separated `numbers` of clients for -latency")
	f.StringVar(&o.chart, "chart", "", "`file` to write the SVG chart of the ratios to")
	f.StringVar(&o.profiles, "profiles", "", "`directory` to write a CPU profile of each node and sample to")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q: scale takes only flags", f.Arg(0))
	}
	if err := o.validate(); err != nil {
		return o, err
	}
	if o.clients, err = rig.Integers(*clients); err != nil {
		return o, fmt.Errorf("-clients: %w", err)
	}
	binaries, err := parseBinaries(*latchkey)
	if err != nil {
		return o, fmt.Errorf("-latchkey: %w", err)
	}
	if err := checkPath(*etcd); err != nil {
		return o, fmt.Errorf("-etcd: %w", err)
	}
	if o.latency {
		*rows = cmp.Or(*rows, latencyRows)
		*works = cmp.Or(*works, latencyWorkloads)
	}
	o.rows, err = parseRows(cmp.Or(*rows, defaultRows), *works, append(binaries, &binary{etcdName, *etcd}))
	return o, err
}

func (o options) validate() error {
	switch {
	case o.rounds < 1 || o.duration <= 0 || o.warmup < 0:
		return errors.New("-rounds and -for must be positive, and -warmup must not be negative")
	case o.period > time.Second || o.cores <= 0 || o.cores > 1 || quota(o.cores, o.period) < time.Millisecond:
		return errors.New("-cap must be at most 1, -period at most 1s, and their product at least 1ms")
	case o.latency && o.chart != "":
		return errors.New("-latency has no chart: omit -chart")
	}
	return nil
}

// binaryName matches names that are safe in -rows and in the names of files.
var binaryName = regexp.MustCompile(`^[\w.-]+$`)

func parseBinaries(text string) (binaries []*binary, _ error) {
	for word := range strings.SplitSeq(text, ",") {
		name, path, named := strings.Cut(word, "=")
		if !named {
			name, path = "latchkey", word
		}
		taken := name == etcdName || slices.ContainsFunc(binaries, func(b *binary) bool { return b.name == name })
		if taken || !binaryName.MatchString(name) || text != "" && path == "" {
			return nil, fmt.Errorf("invalid binary %q: expected NAME=PATH, with a distinct name that is not %s", word, etcdName)
		}
		if err := checkPath(path); err != nil {
			return nil, err
		}
		binaries = append(binaries, &binary{name, path})
	}
	return binaries, nil
}

// checkPath accepts an executable, and an empty path.
func checkPath(path string) (err error) {
	if path != "" {
		_, err = exec.LookPath(path)
	}
	return err
}
