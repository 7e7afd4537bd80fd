// Command soak breaks a cluster, of three nodes unless told otherwise, for as long as asked and ends with a line
// that says what it did and found:
//
//	go run ./e2e/soak -for 30m -seed 1 -shards 1 -nodes 3
//
// As root it gives each node a network namespace and cuts links too, and a file system that
// it breaks. Faults that the machine does not allow are left out by name. It exits with 1
// if a promise was broken.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/test/releasebuild"
)

// errBroken is returned for a run that found something.
var errBroken = errors.New("promises were broken")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := run(ctx, os.Args[1:], os.Stdout)
	switch {
	case err == nil:
	case errors.Is(err, errBroken):
		os.Exit(1)
	default:
		if !errors.Is(err, flag.ErrHelp) {
			fmt.Fprintf(os.Stderr, "soak: %v\n", err)
		}
		os.Exit(2)
	}
}

// options are the command line.
type options struct {
	duration      time.Duration
	seed          uint64
	shards, nodes int
	factor        int
	longest, rest time.Duration
	binary, dir   string
	kinds         string
	learner       bool
	reshard       bool
}

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	var o options
	f := flag.NewFlagSet("soak", flag.ContinueOnError)
	f.DurationVar(&o.duration, "for", time.Minute, "how long to break things")
	f.Uint64Var(&o.seed, "seed", 1, "what the faults are drawn from")
	f.IntVar(&o.shards, "shards", 1, "`number` of data shards, up to 26")
	f.IntVar(&o.nodes, "nodes", 3, "`number` of nodes")
	f.IntVar(&o.factor, "factor", 0, "replication factor; with one, replicas are also moved continuously (default: every node)")
	f.BoolVar(&o.learner, "learner", false, "add a learner, and promote and compare it at the end")
	f.BoolVar(&o.reshard, "reshard", false, "split and merge shards continuously, and print the counts and disk use every minute")
	f.DurationVar(&o.longest, "longest", 15*time.Second, "maximum duration of a fault, except cut-link and shard-outage")
	f.DurationVar(&o.rest, "rest", 3*time.Second, "pause between two faults")
	f.StringVar(&o.binary, "binary", "", "server to break (default: the one of this module)")
	f.StringVar(&o.dir, "dir", "", "where data and logs go and stay (default: a directory that is removed, but for the logs of a run that fails)")
	f.StringVar(&o.kinds, "faults", "", "comma-separated `kinds` of faults (default: all): "+strings.Join(faults.Kinds(), ", "))
	if err := f.Parse(args); err != nil {
		return err
	}
	if o.dir == "" {
		if o.dir, err = os.MkdirTemp("", "latchkey-soak-"); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, tidy(o.dir, err != nil, out)) }()
	}
	if o.binary == "" {
		o.binary = filepath.Join(o.dir, "latchkey")
		build := releasebuild.Command(ctx, o.binary, "github.com/latchkey-db/latchkey/cmd/latchkey")
		if text, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("build server: %w: %s", err, text)
		}
	}
	return soak(ctx, o, out)
}

// tidy removes what a run has left in a directory of its own. It leaves the nodes' logs of one that failed, and says where.
func tidy(dir string, failed bool, out io.Writer) error {
	if !failed {
		return os.RemoveAll(dir)
	}
	left, err := os.ReadDir(dir)
	for _, e := range left {
		if filepath.Ext(e.Name()) != ".log" {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	_, werr := fmt.Fprintln(out, "logs of the nodes are in", dir)
	return errors.Join(err, werr)
}

// errNoFault is returned where the machine allows none of the faults asked for.
var errNoFault = errors.New("no fault is left")

// choose returns the kinds of faults of a run and tells which were left out.
func choose(o options, out io.Writer) (kinds []string, err error) {
	kinds = faults.Kinds()
	if o.kinds != "" {
		kinds = strings.Split(o.kinds, ",")
	}
	kinds, left, err := faults.Choose(kinds)
	if err != nil {
		return nil, err
	}
	kinds = slices.DeleteFunc(kinds, func(kind string) bool {
		need := o.lacks(kind)
		if need != "" {
			left = append(left, fmt.Sprintf("%s (needs %s)", kind, need))
		}
		return need != ""
	})
	if len(left) > 0 {
		if _, err := fmt.Fprintf(out, "left out: %s\n", strings.Join(left, ", ")); err != nil {
			return nil, err
		}
	}
	if len(kinds) == 0 {
		return nil, errNoFault
	}
	return kinds, nil
}

// lacks returns the requirement of a fault that the layout does not meet, or "".
func (o options) lacks(kind string) string {
	switch kind {
	case "replace", "lose":
		if o.nodes == 1 { // a sole voter cannot be removed
			return "2 nodes"
		}
	case faults.CutLink:
		if o.nodes < 3 {
			return "3 nodes"
		}
	case faults.ShardOutage:
		if victims := (o.factor + 1) / 2; victims == 0 || 2*victims >= o.nodes || o.shards == 1 && !o.reshard {
			return "a layout such as -shards 4 -nodes 6 -factor 3"
		}
	}
	return ""
}

func soak(ctx context.Context, o options, out io.Writer) (err error) {
	kinds, err := choose(o, out)
	if err != nil {
		return err
	}
	n := &faults.Nemesis{Report: &faults.Report{}, Kinds: kinds, Longest: o.longest, Rest: o.rest, Survival: &faults.LeaseSurvival{}}
	layout := faults.Options{Binary: o.binary, Nodes: o.nodes, Later: 1, Dir: o.dir}
	if o.learner {
		layout.Later++
	}
	if splits := faults.Splits(o.shards); splits != "" {
		layout.Args = []string{"--initial-splits", splits}
	}
	if o.factor > 0 {
		layout.Args = append(layout.Args, "--replication-factor", strconv.Itoa(o.factor))
	}
	if n.Gear, err = faults.NewGear(kinds, layout.Nodes+layout.Later, o.dir); err != nil {
		return err
	}
	layout.Network, layout.Disks = n.Gear.Network, n.Gear.Disks
	defer func() { err = errors.Join(err, n.Gear.Close()) }()
	if n.Cluster, err = faults.New(layout); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Cluster.Close()) }()
	start, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := n.Cluster.Start(start); err != nil {
		return err
	}
	if o.learner {
		if err := n.Cluster.AddLearner(); err != nil {
			return err
		}
	}
	return work(ctx, o, n, out)
}

// leaseBound returns how late an abandoned lease may expire. Lease time runs only under a leader, and with
// a sole voter every fault is an outage, so only the rests count then.
func (o options) leaseBound() time.Duration {
	bound := 25*time.Second + o.longest
	if o.nodes == 1 {
		factor := 2 + int(o.longest/max(o.rest, time.Second))
		bound *= time.Duration(factor)
	}
	return bound
}

// work runs the workloads on a started cluster and prints the report.
func work(ctx context.Context, o options, n *faults.Nemesis, out io.Writer) (err error) {
	clients, done, err := faults.DialEach(n.Cluster)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, done()) }()
	sets := faults.NewLockSet(n.Report, o.seed, clients)
	workloads := append(faults.Wide(n.Report, o.seed, clients),
		faults.NewChains(n.Report, 12, clients), faults.NewRegisters(n.Report, o.seed, clients),
		faults.NewLeases(n.Report, 6, 10, o.leaseBound(), clients), faults.NewLargeValues(n.Report, clients), sets)
	finish := func() {}
	if o.reshard {
		reshards := faults.NewReshards(n.Report, o.seed, clients)
		workloads, finish = append(workloads, reshards), follow(ctx, reshards, n, out)
	}
	moves := faults.NewMoves(n.Report, o.seed, clients)
	if o.factor > 0 {
		workloads = append(workloads, moves)
	}
	err = faults.Run(ctx, n, o.seed, clients, o.duration, workloads...)
	finish()
	if err == nil && o.learner {
		err = n.Cluster.CheckLearners(ctx, n.Report)
	}
	if err == nil && (o.shards > 1 || o.reshard) {
		faults.CheckSettled(ctx, n.Report, n.Cluster)
	}
	var text strings.Builder
	for _, v := range n.Report.Violations() {
		fmt.Fprintln(&text, "violation:", v)
	}
	if o.factor > 0 {
		fmt.Fprintln(&text, moves)
	}
	fmt.Fprintln(&text, n.Survival)
	fmt.Fprintf(&text, "lost behind unchecked tokens: %d\n", sets.Lost)
	fmt.Fprintf(&text, "operations=%d faults=%v violations=%d\n", n.Report.Operations.Load(), n.Report.Faults(), len(n.Report.Violations()))
	if _, werr := io.WriteString(out, text.String()); werr != nil {
		return errors.Join(err, werr)
	}
	if err == nil && len(n.Report.Violations()) > 0 {
		err = errBroken
	}
	return err
}

// follow prints the progress of resharding until finish is called.
func follow(ctx context.Context, reshards *faults.Reshards, n *faults.Nemesis, out io.Writer) (finish func()) {
	ctx, cancel := context.WithCancel(ctx)
	say := func(line string) { _, _ = fmt.Fprintln(out, line) } // the final report notices a broken output
	nodes := slices.Clone(n.Cluster.Nodes)
	var wg sync.WaitGroup
	wg.Go(func() { reshards.LogProgress(ctx, nodes, time.Minute, say) })
	return func() {
		cancel()
		wg.Wait()
		say(fmt.Sprint(reshards, reshards.Aborts))
		if reshards.Committed.Load() == 0 {
			n.Report.Violation("no reshard was committed; the run did not reach its precondition")
		}
	}
}
