package main

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

func sampleOf(binary, row string, rate, reference, machine float64) sample {
	return sample{
		binary: binary, row: row, layout: presets[row].layout, workload: workloads[0],
		rate: rate, cpu: 300, p50: 2, p99: 5, shares: []float64{1, 0.5},
		reference: result{rate: reference, cpu: 200, shares: []float64{0.9}},
		round:     1,
		machine:   machine,
	}
}

func checkLines(t *testing.T, table string, want ...string) {
	t.Helper()
	lines := strings.Split(strings.TrimSpace(table), "\n")[2:]
	for _, line := range lines {
		if strings.Count(line, "|") != strings.Count(lines[0], "|") {
			t.Errorf("%q does not have the columns of %q", line, lines[0])
		}
	}
	if diff := cmp.Diff(want, lines[2:]); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

// The ratio is the median of the samples' own ratios, which differs from the ratio of the median rates.
func TestThroughputReport(t *testing.T) {
	samples := []sample{
		sampleOf("new", "nine", 900, 300, 0.95),
		sampleOf("etcd", "etcd", 50, 100, 0.9),
		sampleOf("new", "nine", 200, 100, 0.6),
		sampleOf("new", "nine", 600, 600, 0.7),
	}
	samples[0].errors = 2
	samples[2].reference.errors = 1
	checkLines(t, throughputTable(samples),
		"| new | 9 nodes, 3 shards | Mutex | 2.00 | 1.00 to 3.00 | 75% | 200 | 600 | 300 | 2.00 | 5.00 | 70%, **overloaded** in 1 of 3 | 3 |",
		"| etcd | 9 etcd nodes | Mutex | 0.50 | 0.50 to 0.50 | 75% | 200 | 50 | 300 | 2.00 | 5.00 | 90% | 0 |")
	want := []rig.Bar{
		{Label: "9 nodes, 3 shards, Mutex", Middle: 2, Least: 1, Most: 3},
		{Label: "9 etcd nodes, Mutex", Middle: 0.5, Least: 0.5, Most: 0.5, Baseline: true},
	}
	if diff := cmp.Diff(want, chart(samples).Bars); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	bars := chart(append(samples, sampleOf("old", "nine", 1, 1, 0))).Bars
	if got := bars[2].Label; got != "old: 9 nodes, 3 shards, Mutex" {
		t.Errorf("a second binary has the label %q", got)
	}
}

func TestLatencyReport(t *testing.T) {
	one, nine := sampleOf("new", "three", 400, 0, 0.2), sampleOf("new", "three", 900, 0, 0.5)
	one.clients = 1
	nine.clients = 9
	checkLines(t, latencyTable([]sample{one, nine}),
		"| new | 3 nodes, 1 shard | Mutex | 1 | 400 | 300 | 2.00 | 5.00 | 20% | 0 |",
		"| new | 3 nodes, 1 shard | Mutex | 9 | 900 | 300 | 2.00 | 5.00 | 50% | 0 |")
}

func TestSampleLine(t *testing.T) {
	s := sampleOf("new", "nine", 900, 600, 0.95)
	s.errors = 1
	s.firstError = errors.New("no leader")
	const want = "round 1, new nine mutex: ratio 1.50, 900 cycles/s (reference 600), server 300 µs (200), caps used 100 50% (90%), " +
		"p50 2.00 ms, p99 5.00 ms, errors 1, machine 95% (overloaded), first error: no leader"
	if got := s.String(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestResultExcludesIdleCPUAndFailedCycles(t *testing.T) {
	var l load
	l.count(time.Hour, nil)
	l.take() // the warm-up
	for range 200 {
		l.count(4*time.Millisecond, nil)
	}
	failure := errors.New("no leader")
	l.count(time.Minute, failure)
	l.count(time.Minute, errors.New("another"))
	got := newResult(l.take(), 2*time.Second, []float64{0.11, 0.06}, 0.01, 0.1)
	want := result{rate: 100, cpu: 1500, p50: 4, p99: 4, shares: []float64{1, 0.5}, errors: 2, firstError: failure}
	if diff := cmp.Diff(want, got, cmp.AllowUnexported(result{}), cmpopts.EquateApprox(1e-9, 0), cmpopts.EquateErrors()); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}
