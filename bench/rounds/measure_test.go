package main

import (
	"testing"
	"time"
)

func TestUsageOfAnOperation(t *testing.T) {
	r := nodes(2)
	values := make(map[string]float64)
	r.add(values, usage{servers: time.Second, syncs: []float64{5, 50}, rss: []float64{1, 1}},
		usage{servers: 3 * time.Second, syncs: []float64{105, 350}, rss: []float64{30, 50}}, 100)
	for metric, want := range map[string]float64{serverCPU: 20_000, syncs: 2, "log fsyncs/op, n1": 1, "log fsyncs/op, n2": 3, memory: 40} {
		if values[metric] != want {
			t.Errorf("%s = %v, want %v", metric, values[metric], want)
		}
	}
}

func TestMemoryOfEach(t *testing.T) {
	began, ended := usage{rss: []float64{10, 30}}, usage{rss: []float64{20, 50}}
	if got := grown(began, ended); got != 15 {
		t.Errorf("each node has grown by %v MiB, want 15", got)
	}
}
