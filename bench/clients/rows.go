package main

import (
	"context"
	"embed"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

//go:embed cycles.py cycles.cjs Cycles.java
var programs embed.FS

// sample is the output of a load program.
type sample struct{ cycles, seconds, cpuSeconds float64 }

func (s sample) rate() float64 { return s.cycles / s.seconds }

// load measures one client.
type load func(ctx context.Context, endpoints []string, work string, callers int) (sample, error)

// trial is a load on one kind of cluster.
type trial struct {
	work    string
	callers int
	// shards is 0 for etcd.
	shards int
}

// row compares a trial with its reference.
type row struct {
	title            string
	load             load
	trial, reference trial
	// The remaining fields have a value for each round.
	rates, referenceRates, ratios, cpuPerCycle []float64
}

func (o options) rows() (rows []*row) {
	add := func(title string, l load, t, reference trial, callers ...int) {
		for _, n := range callers {
			t.callers, reference.callers = n, n
			rows = append(rows, &row{title: title, load: l, trial: t, reference: reference})
		}
	}
	self, _ := os.Executable() // an empty path fails the first trial
	goLoad, rival := o.program("", self, "load"), trial{work: "rival"}
	add("Go `Do`", goLoad, trial{work: "lock", shards: 1}, rival, 1, 64, 1024)
	add("Go `Do`, four shards", goLoad, trial{work: "lock", shards: 4}, rival, 64, 1024)
	add("Go `Do`, contended", goLoad, trial{work: "contended", shards: 1}, trial{work: "rival-contended"}, 8)
	add("Go `Lead`", goLoad, trial{work: "lead", shards: 1}, trial{work: "rival-lead"}, 1)
	add("`Mutex`", goLoad, trial{work: "rival", shards: 1}, rival, 1, 64, 1024)
	add("`Mutex`, contended", goLoad, trial{work: "rival-contended", shards: 1}, trial{work: "rival-contended"}, 8)
	if o.node != "" {
		l := o.program("NODE_PATH="+o.node, "node", filepath.Join(o.dir, "cycles.cjs"))
		add("TypeScript `withLock`", l, trial{work: "lock", shards: 1}, rival, 1, 64)
	}
	if o.python != "" {
		l := o.program("PYTHONPATH="+o.python, o.interpreter, "-B", filepath.Join(o.dir, "cycles.py"))
		add("Python `with client.lock`", l, trial{work: "lock", shards: 1}, rival, 1, 16)
	}
	if o.java != "" {
		l := o.program("", "java", "-cp", o.java, filepath.Join(o.dir, "Cycles.java"))
		add("Java `lock`", l, trial{work: "lock", shards: 1}, trial{work: "rival", shards: 1}, 1, 16)
	}
	if o.etcdctl != "" {
		add("`latchkey lock`", o.runCommands, trial{work: "lock", shards: 1}, rival, 1)
		add("`latchkey lock`, hand-off", o.handOffs, trial{work: "lock", shards: 1}, rival, 2)
	}
	return rows
}

// program returns the load of a command line. env is a further variable, or empty.
func (o options) program(env, name string, args ...string) load {
	return func(ctx context.Context, endpoints []string, work string, callers int) (s sample, _ error) {
		cmd := exec.CommandContext(ctx, name, args...)
		cmd.Args = append(cmd.Args, strings.Join(endpoints, ","), work, strconv.Itoa(callers), strconv.Itoa(int(o.length.Seconds())))
		cmd.Env, cmd.Stderr = append(os.Environ(), env), os.Stderr
		text, err := cmd.Output()
		if err != nil {
			return s, err
		}
		if _, err := fmt.Sscan(string(text), &s.cycles, &s.seconds, &s.cpuSeconds); err != nil {
			return s, fmt.Errorf("parse %q: %w", text, err)
		}
		return s, nil
	}
}

func (r *row) record(measured, reference sample) {
	r.rates, r.referenceRates = append(r.rates, measured.rate()), append(r.referenceRates, reference.rate())
	r.ratios = append(r.ratios, measured.rate()/reference.rate())
	r.cpuPerCycle = append(r.cpuPerCycle, 1e6*measured.cpuSeconds/measured.cycles)
}

func printTable(out io.Writer, rows []*row) error {
	var table strings.Builder
	table.WriteString("| Call | Callers | Ratio | Cycles per second | Reference | Client CPU per cycle, µs |\n|---|--:|--:|--:|--:|--:|\n")
	for _, r := range rows {
		fmt.Fprintf(&table, "| %s | %d | %.2f | %.0f | %.0f | %.0f |\n",
			r.title, r.trial.callers, rig.Median(r.ratios), rig.Median(r.rates), rig.Median(r.referenceRates), rig.Median(r.cpuPerCycle))
	}
	_, err := io.WriteString(out, table.String())
	return err
}
