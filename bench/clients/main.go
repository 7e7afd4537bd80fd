// Command clients measures the cost of Latchkey's own clients in alternating rounds, on one node.
//
//	go run ./bench/clients
//	go run ./bench/clients -etcdctl '' -sources old=/tmp/old/clients/python/src,new=clients/python/src
//	go run ./bench/clients -python '' old=/tmp/old new=/tmp/new
//
// The arguments name the binaries whose lock command is measured, and the last one is the server. By default Latchkey is
// built. Each line has the median of the rounds, and the median ratio to the first line of its kind:
//
//	python    the client's CPU time per uncontended lock cycle, for each way to take a lock. The reference is an acquire
//	          and a release with http.client.
//	run       the CPU time of "lock NAME -- true" with all its processes. The reference is etcdctl.
//	hand-off  the time from the end of the holder's command to the start of the waiter's. The reference is etcdctl.
//
// The command needs etcdctl, and a python3 that has h11. To skip one of the two parts, pass an empty -etcdctl or -python.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/e2e/faults"
)

// startTimeout bounds the start of the node.
const startTimeout = time.Minute

// options are the command line.
type options struct {
	etcdctl, python      string
	binaries, sources    []named
	rounds, cycles, runs int
}

// named is a path with the name under which its results are printed.
type named struct{ name, path string }

// trial is one line of the results.
type trial struct {
	name string
	// measure returns one sample.
	measure func(context.Context) (time.Duration, error)
}

func main() { rig.Main("clients", run) }

func parse(args []string, out io.Writer) (o options, err error) {
	f := flag.NewFlagSet("clients", flag.ContinueOnError)
	f.SetOutput(out)
	f.StringVar(&o.etcdctl, "etcdctl", "etcdctl", "`path` of etcdctl, or empty to skip the lock command")
	f.StringVar(&o.python, "python", "python3", "`path` of a Python that has the client's dependencies, or empty to skip that client")
	sources := f.String("sources", "client=clients/python/src", "comma-separated `NAME=DIR` of the Python client's sources")
	f.IntVar(&o.rounds, "rounds", 7, "`number` of rounds")
	f.IntVar(&o.cycles, "cycles", 500, "`number` of Python's lock cycles per round")
	f.IntVar(&o.runs, "runs", 20, "`number` of the lock command's runs and hand-offs per round")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if min(o.rounds, o.cycles, o.runs) < 1 {
		return o, errors.New("rounds, cycles and runs must be positive")
	}
	if o.sources, err = parseNamed(strings.Split(*sources, ",")); err != nil {
		return o, err
	}
	o.binaries, err = parseNamed(f.Args())
	return o, err
}

func parseNamed(texts []string) (all []named, _ error) {
	for _, text := range texts {
		name, path, ok := strings.Cut(text, "=")
		if !ok {
			return nil, fmt.Errorf("%q is not NAME=PATH", text)
		}
		all = append(all, named{name, path})
	}
	return all, nil
}

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	o, err := parse(args, out)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "latchkey-clients-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if len(o.binaries) == 0 {
		built, err := rig.BuildLatchkey(ctx, dir)
		if err != nil {
			return err
		}
		o.binaries = []named{{"latchkey", built}}
	}
	cluster, err := faults.New(faults.Options{Binary: o.binaries[len(o.binaries)-1].path, Nodes: 1, Dir: dir})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	if err := cluster.Nodes[0].Launch(); err != nil {
		return err
	}
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := cluster.Nodes[0].AwaitHealthy(starting); err != nil {
		return err
	}
	return o.measure(ctx, cluster.Endpoints()[0], out)
}

func (o options) measure(ctx context.Context, endpoint string, out io.Writer) error {
	if o.python != "" {
		if err := o.compare(ctx, "python", o.pythonTrials(endpoint), out); err != nil {
			return err
		}
	}
	if o.etcdctl == "" {
		return nil
	}
	kv, err := faults.Dial(endpoint)
	if err != nil {
		return err
	}
	defer func() { _ = kv.Close() }()
	var runs, handOffs []trial
	for _, binary := range append([]named{{"etcdctl", o.etcdctl}}, o.binaries...) {
		l := locker{binary: binary.path, endpoint: endpoint, kv: kv}
		runs = append(runs, trial{binary.name, o.repeated(l.run)})
		handOffs = append(handOffs, trial{binary.name, o.repeated(l.handOff)})
	}
	if err := o.compare(ctx, "run", runs, out); err != nil {
		return err
	}
	return o.compare(ctx, "hand-off", handOffs, out)
}

// repeated returns a measurement whose sample is the median of several runs.
func (o options) repeated(once func(context.Context) (time.Duration, error)) func(context.Context) (time.Duration, error) {
	return func(ctx context.Context) (time.Duration, error) {
		var samples []float64
		for range o.runs {
			d, err := once(ctx)
			if err != nil {
				return 0, err
			}
			samples = append(samples, float64(d))
		}
		return time.Duration(rig.Median(samples)), nil
	}
}

// compare runs the trials in alternating rounds, and prints a line for each. The first is the reference.
func (o options) compare(ctx context.Context, kind string, trials []trial, out io.Writer) error {
	samples := make([]map[int]float64, len(trials))
	for i := range samples {
		samples[i] = make(map[int]float64)
	}
	for round := range o.rounds {
		for i, t := range trials {
			d, err := t.measure(ctx)
			if err != nil {
				return fmt.Errorf("%s %s: %w", kind, t.name, err)
			}
			samples[i][round] = float64(d.Microseconds())
		}
	}
	for i, t := range trials {
		median := rig.Median(slices.Collect(maps.Values(samples[i])))
		if _, err := fmt.Fprintf(out, "%-8s %-28s %7.0f us %5.2fx\n", kind, t.name, median, rig.Ratio(samples[i], samples[0])); err != nil {
			return err
		}
	}
	return nil
}
