package main

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

func TestParse(t *testing.T) {
	o, err := parse([]string{"-nodes", "6,3", "-skip", "etcd,oracle"}, io.Discard)
	if err != nil || !slices.Equal(o.sizes, []int{6, 3}) || !o.skips("oracle") || o.skips("routing") {
		t.Errorf("parse = %+v, %v", o, err)
	}
	for _, args := range []string{"-nodes 2", "-nodes 3,3", "-nodes x", "-nodes 33", "-skip all", "-rounds 0", "-for 0s", "-factor -1", "-clients 0"} {
		if _, err := parse(strings.Fields(args), io.Discard); err == nil {
			t.Errorf("parsed %q", args)
		}
	}
}

// Capacity compares the busiest nodes within a round, and ignores a round that lacks the baseline.
func TestReport(t *testing.T) {
	const name = "Latchkey, routing"
	r := report{sizes: []int{2, 4}, clients: 10, oracles: []oracleSample{{nodes: 2, inFlight: 8, rate: 5000, cpu: 12.5}}, samples: []sample{
		{workload: name, nodes: 2, round: 0, rate: 900, data: 80, cpu: []float64{100, 60}},
		{workload: name, nodes: 4, round: 0, rate: 700, data: 40, cpu: []float64{10, 50, 10, 10}},
		{workload: name, nodes: 2, round: 1, rate: 300, data: 80, cpu: []float64{300, 180}},
		{workload: name, nodes: 4, round: 1, rate: 200, data: 40, cpu: []float64{100, 20, 20, 20}},
		{workload: name, nodes: 4, round: 2, rate: 800, data: 40, cpu: []float64{1, 1, 1, 1}},
	}}
	text := r.markdown()
	for _, want := range []string{"| Latchkey, routing | 4 | 40 | 700 | 20 | 50 | 5.00 | 2.00 | 2.00 to 3.00 | 0.50 |\n", "| 2 | 8 | 5000 | 12.5 |\n"} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
	want := []rig.Bar{{Label: name + ", 2 nodes", Middle: 1, Least: 1, Most: 1}, {Label: name + ", 4 nodes", Middle: 2, Least: 2, Most: 3}}
	if got := r.chart().Bars; !slices.Equal(got, want) {
		t.Errorf("the chart has %+v, want %+v", got, want)
	}
}
