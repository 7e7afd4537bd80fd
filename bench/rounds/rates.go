package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

const defaultRates = "300,650,900"

// rateLists maps a server's name to its open-loop rates. The empty name stands for all other servers.
type rateLists map[string]string

func (l rateLists) set(text string) error {
	name, list, named := strings.Cut(text, "=")
	if !named {
		name, list = "", text
	}
	l[name] = list
	_, err := rig.Integers(list)
	return err
}

func (l rateLists) of(server string) string { return cmp.Or(l[server], l[""], defaultRates) }

func (l rateLists) check(servers []server) error {
	for name := range l {
		if name != "" && !slices.ContainsFunc(servers, func(s server) bool { return s.name == name }) {
			return fmt.Errorf("-rates names the unknown server %q", name)
		}
	}
	return nil
}

// fixedRates measures an open-loop figure at each of the comma-separated rates, with one run of bench.
func (b bench) fixedRates(ctx context.Context, r running, f figure, rates string) (sample, error) {
	length := (b.pooled + time.Duration(b.rounds-1)) / time.Duration(b.rounds)
	ctx, cancel := context.WithTimeout(ctx, time.Duration(strings.Count(rates, ",")+1)*(b.warmup+length)+patience)
	defer cancel()
	path := filepath.Join(b.dir, "trials.json")
	args := append(r.args(f, length, b.warmup), "-rates", rates, "-out", path)
	for _, n := range r.nodes {
		args = append(args, "-pid", strconv.Itoa(n.pid))
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, b.driver, args...)
	cmd.Stdout, cmd.Stderr = b.progress, &stderr
	if err := cmd.Run(); err != nil {
		return sample{}, fmt.Errorf("bench: %w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	record, err := rig.ReadRecord(path)
	if err != nil {
		return sample{}, err
	}
	var largest point
	err = r.sampleSizes(&largest)
	return sample{Trials: record.Trials, Values: map[string]float64{memory: largest.Resident}}, err
}

// pooled returns the sum of all rounds for each rate, in ascending order.
func (r *report) pooled(figure, server string) []*rig.Trial {
	sums := make(map[int]*rig.Trial)
	for _, s := range r.Samples {
		if s.Failed != "" || s.Figure != figure || s.Server != server {
			continue
		}
		for _, t := range s.Trials {
			if sums[t.Rate] == nil {
				sums[t.Rate] = &rig.Trial{Rate: t.Rate}
			}
			sums[t.Rate].Add(t)
		}
	}
	return slices.SortedFunc(maps.Values(sums), func(a, b *rig.Trial) int { return a.Rate - b.Rate })
}

// pooledTable writes an open-loop figure.
func (p page) pooledTable(b *strings.Builder, f figure) {
	fmt.Fprintf(b, "Latencies are those of acquires, pooled over all rounds.\n\n| server %s\n|---%s\n", rig.TrialColumns, rig.TrialAlignment)
	var sizes []string
	for _, v := range f.variants(p.servers) {
		for _, t := range p.report.pooled(f.key, v.name()) {
			fmt.Fprintf(b, "| %s %s\n", v.name(), t.Row())
		}
		sizes = append(sizes, v.name()+" "+p.cell(f, v, memory))
	}
	fmt.Fprintf(b, "\nResident MiB of the largest node after the last rate: %s.\n", strings.Join(sizes, "; "))
}

// pooledBars returns a variant's pooled p99 at each rate.
func (p page) pooledBars(f figure, v variant) (bars []rig.Bar) {
	for _, t := range p.report.pooled(f.key, v.name()) {
		ms := t.Times.Quantile(0.99).Seconds() * 1000
		bars = append(bars, rig.Bar{
			Label: fmt.Sprintf("%s, %d/s", v.name(), t.Rate), Middle: ms, Least: ms, Most: ms, Baseline: v.name() == p.first(f).name(),
		})
	}
	return bars
}
