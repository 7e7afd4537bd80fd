package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// report is all that was measured.
type report struct {
	// sizes are the cluster sizes. The first is the baseline.
	sizes []int
	// clients is the number of clients per node.
	clients int
	samples []sample
	oracles []oracleSample
}

// sample is one workload on one cluster in one round.
type sample struct {
	workload     string
	nodes, round int
	// rate is in lock cycles per second, and data the most bytes on one node.
	rate, data float64
	// cpu is each node's CPU time per lock cycle in microseconds.
	cpu []float64
}

func (s sample) busiest() float64 { return slices.Max(s.cpu) }

// imbalance compares nodes of one run, so the machine's drift between runs does not affect it.
func (s sample) imbalance() float64 {
	sorted, n := slices.Sorted(slices.Values(s.cpu)), len(s.cpu)
	return s.busiest() / ((sorted[(n-1)/2] + sorted[n/2]) / 2)
}

func (s sample) mean() (mean float64) {
	for _, cpu := range s.cpu {
		mean += cpu / float64(len(s.cpu))
	}
	return mean
}

// oracleSample is one run of the oracle.
type oracleSample struct {
	nodes, inFlight int
	// rate is in requests per second, and cpu in microseconds per request.
	rate, cpu float64
}

// byRound returns a metric of a workload on one cluster size.
func (r *report) byRound(workload string, nodes int, metric func(sample) float64) map[int]float64 {
	values := make(map[int]float64)
	for _, s := range r.samples {
		if s.workload == workload && s.nodes == nodes {
			values[s.round] = metric(s)
		}
	}
	return values
}

// capacities returns the capacity relative to the baseline for each round that measured both.
func (r *report) capacities(workload string, nodes int) (ratios []float64) {
	base := r.byRound(workload, r.sizes[0], sample.busiest)
	for round, cpu := range r.byRound(workload, nodes, sample.busiest) {
		if base[round] > 0 && cpu > 0 {
			ratios = append(ratios, base[round]/cpu)
		}
	}
	return ratios
}

func (r *report) markdown() string {
	var b strings.Builder
	if len(r.samples) > 0 {
		fmt.Fprintf(&b, "Capacity is the inverse of the busiest node's CPU time per lock cycle. Capacity and data are relative to %d nodes.\n\n", r.sizes[0])
		b.WriteString("| Workload | Nodes | Clients | Cycles/s | Mean node, µs | Busiest node, µs | Busiest/median | Capacity | Range | Data per node |\n|---|--:|--:|--:|--:|--:|--:|--:|---|--:|\n")
	}
	data := func(s sample) float64 { return s.data }
	for _, w := range workloads {
		for _, nodes := range r.sizes {
			if len(r.byRound(w.name, nodes, data)) == 0 {
				continue
			}
			median := func(metric func(sample) float64) float64 {
				return rig.Median(slices.Collect(maps.Values(r.byRound(w.name, nodes, metric))))
			}
			capacity := "? | ?"
			if all := r.capacities(w.name, nodes); len(all) > 0 {
				capacity = fmt.Sprintf("%.2f | %.2f to %.2f", rig.Median(all), slices.Min(all), slices.Max(all))
			}
			fmt.Fprintf(&b, "| %s | %d | %d | %.0f | %.0f | %.0f | %.2f | %s | %.2f |\n", w.name, nodes, nodes*r.clients,
				median(func(s sample) float64 { return s.rate }), median(sample.mean), median(sample.busiest), median(sample.imbalance), capacity,
				rig.Ratio(r.byRound(w.name, nodes, data), r.byRound(w.name, r.sizes[0], data)))
		}
	}
	if len(r.oracles) > 0 {
		b.WriteString("\n| Revision oracle, nodes | Requests in flight | Requests/s | CPU per request, µs |\n|--:|--:|--:|--:|\n")
	}
	for _, s := range r.oracles {
		fmt.Fprintf(&b, "| %d | %d | %.0f | %.1f |\n", s.nodes, s.inFlight, s.rate, s.cpu)
	}
	return b.String()
}

func (r *report) chart() rig.Chart {
	c := rig.Chart{
		Title: fmt.Sprintf("Lock capacity relative to %d nodes", r.sizes[0]),
		Unit:  "Inverse of the busiest node's CPU time per lock cycle, measured on one machine; more is better",
	}
	for _, w := range workloads {
		for _, nodes := range r.sizes {
			if all := r.capacities(w.name, nodes); len(all) > 0 && w.server != oneShard {
				c.Bars = append(c.Bars, rig.Bar{
					Label:  fmt.Sprintf("%s, %d nodes", w.name, nodes),
					Middle: rig.Median(all), Least: slices.Min(all), Most: slices.Max(all), Baseline: w.server == etcd,
				})
			}
		}
	}
	return c
}
