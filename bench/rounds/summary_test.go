package main

import (
	"slices"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

func TestRatioChart(t *testing.T) {
	p := measured() // its only figure is a latency, which has no bar
	p.groups = append(p.groups, group{figures: []figure{
		{key: "put", title: "Puts", shards: one, metric: rate},
		{key: "get", title: "Gets", shards: []int{1, 4}, metric: rate},
		{key: "api", title: "Without a baseline", shards: one, metric: rate, apiOnly: true},
	}})
	add := func(figure, server string, rates ...float64) {
		for round, v := range rates {
			p.report.Samples = append(p.report.Samples, sample{Figure: figure, Server: server, Round: round, Values: map[string]float64{rate: v}})
		}
	}
	add("put", "etcd", 10, 20, 40)
	add("put", "latchkey", 40, 40, 120)
	add("get", "etcd", 10)
	add("get", "latchkey", 20)
	add("get", "latchkey, 4 shards", 5)
	add("api", "latchkey", 7)
	want := []rig.Bar{
		{Label: "etcd", Middle: 1, Least: 1, Most: 1, Baseline: true},
		{Label: "Puts", Middle: 3, Least: 2, Most: 4},
		{Label: "Gets: latchkey", Middle: 2, Least: 2, Most: 2},
		{Label: "Gets: latchkey, 4 shards", Middle: 0.5, Least: 0.5, Most: 0.5},
	}
	if got := p.ratioChart().Bars; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestSummaryDurations(t *testing.T) {
	b := bench{duration: time.Minute}
	var got []time.Duration
	for _, g := range summary() {
		got = append(got, b.timedFor(g.figures[0], variant{shards: 1}).duration)
	}
	if want := []time.Duration{5 * time.Minute, time.Minute, time.Minute, 2 * time.Minute}; !slices.Equal(got, want) {
		t.Errorf("the workloads run for %v, want %v", got, want)
	}
}
