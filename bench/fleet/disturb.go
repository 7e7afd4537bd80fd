package main

import (
	"context"
	"errors"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// surgeFactor multiplies the rate during a surge.
const surgeFactor = 10

// A disturbance returns when all nodes run again.
type disturbance func(context.Context, *fleet) error

var disturbances = map[string]disturbance{
	"none":         func(context.Context, *fleet) error { return nil },
	"pause-one":    atOneNode(1, (*faults.Node).Freeze, (*faults.Node).Thaw),
	"pause-leader": atOneNode(0, (*faults.Node).Freeze, (*faults.Node).Thaw),
	"kill-leader":  atOneNode(0, (*faults.Node).Kill, (*faults.Node).Launch),
	"pause-all":    pauseAll,
	"surge":        surge,
	"restart":      rollingRestart,
}

// atOneNode disturbs the leader, or the node that is offset places after it.
func atOneNode(offset int, begin, end func(*faults.Node) error) disturbance {
	return func(ctx context.Context, f *fleet) error {
		leader, err := f.cluster.leader(ctx)
		if err != nil {
			return err
		}
		n := f.cluster.Nodes[(leader+offset)%nodes]
		if err := begin(n); err != nil {
			return err
		}
		timing.Sleep(ctx, f.during)
		return end(n)
	}
}

func pauseAll(ctx context.Context, f *fleet) (err error) {
	for _, n := range f.cluster.Nodes {
		err = errors.Join(err, n.Freeze())
	}
	timing.Sleep(ctx, f.during)
	for _, n := range f.cluster.Nodes {
		err = errors.Join(err, n.Thaw())
	}
	return err
}

func surge(ctx context.Context, f *fleet) error {
	f.surging.Store(true)
	defer f.surging.Store(false)
	timing.Sleep(ctx, f.during)
	return nil
}

// rollingRestart stops each node when the previous one has been healthy for the gap.
func rollingRestart(ctx context.Context, f *fleet) error {
	ctx, cancel := context.WithTimeout(ctx, nodes*(nodeTimeout+f.gap))
	defer cancel()
	for i, n := range f.cluster.Nodes {
		if i > 0 && !timing.Sleep(ctx, f.gap) {
			return ctx.Err()
		}
		if _, err := n.Terminate(); err != nil {
			return err
		}
		if err := n.Launch(); err != nil {
			return err
		}
		if err := n.AwaitHealthy(ctx); err != nil {
			return err
		}
	}
	return nil
}
