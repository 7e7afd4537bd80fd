package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// series is the samples of one subject. It is never empty.
type series []sample

// bySubject groups samples, in the order of each subject's first one.
func bySubject(samples []sample) (all []series) {
	for _, s := range samples {
		i := slices.IndexFunc(all, func(other series) bool { return other[0].subject == s.subject })
		if i < 0 {
			i = len(all)
			all = append(all, nil)
		}
		all[i] = append(all[i], s)
	}
	return all
}

func (rounds series) values(metric func(sample) float64) (values []float64) {
	for _, s := range rounds {
		values = append(values, metric(s))
	}
	return values
}

func (rounds series) median(metric func(sample) float64) float64 {
	return rig.Median(rounds.values(metric))
}

// Both tables begin and end with the same columns.
const (
	firstColumns = "| Binary | Cluster | Client "
	lastColumns  = "| Cycles/s | Server CPU, µs | p50, ms | p99, ms | Machine | Errors |\n"
)

func (rounds series) firstCells() string {
	s := rounds[0]
	return fmt.Sprintf("| %s | %s | %s ", s.binary, s.layout.title(), s.workload.title)
}

func (rounds series) lastCells() string {
	var failures, overloads int
	for _, s := range rounds {
		failures += s.errors + s.reference.errors
		if s.machine > overloaded {
			overloads++
		}
	}
	machine := fmt.Sprintf("%.0f%%", 100*rounds.median(func(s sample) float64 { return s.machine }))
	if overloads > 0 {
		machine += fmt.Sprintf(", **overloaded** in %d of %d", overloads, len(rounds))
	}
	return fmt.Sprintf("| %.0f | %.0f | %.2f | %.2f | %s | %d |\n",
		rounds.median(func(s sample) float64 { return s.rate }),
		rounds.median(func(s sample) float64 { return s.cpu }),
		rounds.median(func(s sample) float64 { return s.p50 }),
		rounds.median(func(s sample) float64 { return s.p99 }),
		machine, failures)
}

func throughputTable(samples []sample) string {
	var b strings.Builder
	b.WriteString("The ratio is the throughput against three Latchkey nodes with one shard. All nodes have the same CPU cap.\n\n")
	b.WriteString(firstColumns + "| Ratio | Range | Caps used | Reference's server CPU, µs " + lastColumns)
	b.WriteString("|---|---|---" + strings.Repeat("|--:", 10) + "|\n")
	for _, rounds := range bySubject(samples) {
		ratios := rounds.values(sample.ratio)
		fmt.Fprintf(&b, "%s| %.2f | %.2f to %.2f | %.0f%% | %.0f %s", rounds.firstCells(),
			rig.Median(ratios), slices.Min(ratios), slices.Max(ratios), 100*rounds.median(sample.meanShare),
			rounds.median(func(s sample) float64 { return s.reference.cpu }), rounds.lastCells())
	}
	return b.String()
}

func latencyTable(samples []sample) string {
	var b strings.Builder
	b.WriteString("The latency is that of a lock cycle, without CPU caps.\n\n")
	b.WriteString(firstColumns + "| Clients " + lastColumns)
	b.WriteString("|---|---|---" + strings.Repeat("|--:", 7) + "|\n")
	for _, rounds := range bySubject(samples) {
		fmt.Fprintf(&b, "%s| %d %s", rounds.firstCells(), rounds[0].clients, rounds.lastCells())
	}
	return b.String()
}

func chart(samples []sample) rig.Chart {
	c := rig.Chart{
		Title: "Lock throughput relative to three Latchkey nodes with one shard",
		Unit:  "Every node has the same CPU cap, on one machine; more is better",
	}
	binaries := make(map[string]bool)
	for _, s := range samples {
		if !s.layout.etcd {
			binaries[s.binary] = true
		}
	}
	for _, rounds := range bySubject(samples) {
		s := rounds[0]
		label := s.layout.title() + ", " + s.workload.title
		if len(binaries) > 1 && !s.layout.etcd {
			label = s.binary + ": " + label
		}
		ratios := rounds.values(sample.ratio)
		c.Bars = append(c.Bars, rig.Bar{
			Label: label, Middle: rig.Median(ratios), Least: slices.Min(ratios), Most: slices.Max(ratios),
			Baseline: s.layout.etcd || s.layout.clusters > 1,
		})
	}
	return c
}
