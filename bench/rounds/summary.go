package main

import (
	"slices"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// summary returns the headline workloads. Each has its own cluster, so that none inherits the history of another.
//
// With -for 1m, the length factors let the Go client fill the default quota and cause a compaction, and let the puts
// finish creating their keys. The long TTL keeps etcd in the comparison: it loses sessions of 60 s under that load.
func summary() (groups []group) {
	for _, f := range []figure{
		{key: "client", title: "Lock cycles, Go client", work: work("lock", 2048, "-conns", "4", "-ttl", "3600"), api: "client", lengthFactor: 5},
		{key: "handoff", title: "Contended hand-offs, lock API", work: work("handoff", 64, "-locks", "8"), api: "grpc"},
		{key: "mutex", title: "Lock cycles, Mutex", work: work("lock", 256)},
		{key: "put", title: "Puts", work: work("put", 512), lengthFactor: 2},
	} {
		f.key, f.shards, f.metric = "summary-"+f.key, one, rate
		groups = append(groups, group{title: "Three nodes, summary: " + f.title, nodes: 3, figures: []figure{f}})
	}
	return groups
}

// ratioChart draws the rate of every figure and variant as a ratio to the first server's rate in the same round.
func (p page) ratioChart() rig.Chart {
	baseline := p.servers[0].name
	c := rig.Chart{
		Title: "Throughput relative to " + baseline,
		Unit:  "Median and range of the rounds; more is better",
		Bars:  []rig.Bar{{Label: baseline, Middle: 1, Least: 1, Most: 1, Baseline: true}},
	}
	for _, g := range p.groups {
		for _, f := range g.figures {
			c.Bars = append(c.Bars, p.ratioBars(f, baseline)...)
		}
	}
	return c
}

// ratioBars returns a bar for each variant that has a rate in the same round as the baseline.
func (p page) ratioBars(f figure, baseline string) (bars []rig.Bar) {
	if f.metric != rate {
		return nil
	}
	variants := slices.DeleteFunc(f.variants(p.servers), func(v variant) bool { return v.name() == baseline })
	for _, v := range variants {
		ratios := rig.Ratios(p.report.values(f.key, v.name(), rate), p.report.values(f.key, baseline, rate))
		if len(ratios) == 0 {
			continue
		}
		label := f.title
		if len(variants) > 1 {
			label += ": " + v.name()
		}
		bars = append(bars, rig.Bar{Label: label, Middle: rig.Median(ratios), Least: slices.Min(ratios), Most: slices.Max(ratios)})
	}
	return bars
}
