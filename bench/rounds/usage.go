package main

import (
	"context"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// usage is what has been used up to a moment.
type usage struct {
	servers time.Duration
	// syncs is how often each node has made its logs durable, of nodes that tell, rss what
	// each holds in memory, in MiB.
	syncs, rss []float64
	metrics    series
}

// used returns what the servers have used.
func (r running) used(ctx context.Context) (u usage, err error) {
	for _, n := range r.nodes {
		used, err := rig.CPU(n.pid)
		if err != nil {
			return u, err
		}
		u.servers += used
	}
	for _, n := range r.nodes {
		held, err := rig.RSS(n.pid)
		if err != nil {
			return u, err
		}
		u.rss = append(u.rss, held)
		if n.syncs == nil {
			continue
		}
		synced, err := n.syncs(ctx)
		if err != nil {
			return u, err
		}
		u.syncs = append(u.syncs, synced)
	}
	u.metrics, err = r.scrape(ctx, "")
	return u, err
}

// add adds what the servers used for some operations to values.
func (r running) add(values map[string]float64, began, ended usage, ops float64) {
	addGrouping(values, began.metrics, ended.metrics)
	count := float64(len(r.nodes))
	values[serverCPU] = float64((ended.servers - began.servers).Microseconds()) / ops
	for i, n := range r.nodes {
		values[memory] += ended.rss[i] / count
		if n.syncs != nil {
			synced := (ended.syncs[i] - began.syncs[i]) / ops
			values[syncs] += synced / count
			values["log fsyncs/op, "+n.name] = synced
		}
	}
}

// grown returns how much more memory each node holds at the end, in MiB.
func grown(began, ended usage) (mib float64) {
	for i := range ended.rss {
		mib += (ended.rss[i] - began.rss[i]) / float64(len(ended.rss))
	}
	return mib
}
