package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/node"
	"github.com/latchkey-db/latchkey/node/config"
)

// saturating is a number of requests in flight that keeps the oracle busy.
const saturating = 256

// measureOracles measures the oracle once for each cluster size.
func (b *bench) measureOracles(ctx context.Context, r *report) (failed error) {
	for _, nodes := range b.sizes {
		if ctx.Err() != nil {
			return errors.Join(failed, ctx.Err())
		}
		if err := b.withCluster(shardPerNode, nodes, func(c *cluster) error { return b.measureOracle(ctx, c, r) }); err != nil {
			failed = errors.Join(failed, fmt.Errorf("oracle, %d nodes: %w", nodes, err))
		}
	}
	return failed
}

// measureOracle runs the cluster's last member in this process, because only members can call the oracle.
func (b *bench) measureOracle(ctx context.Context, c *cluster, r *report) (err error) {
	setup, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	last := len(c.Nodes) - 1
	for _, n := range c.Nodes[:last] {
		if err := n.Launch(); err != nil {
			return err
		}
	}
	flags, err := config.Parse(c.Nodes[last].Flags(), nil)
	if err != nil {
		return err
	}
	member, err := node.Start(node.Options{Config: flags, Log: slog.New(slog.DiscardHandler), Stop: setup.Done()})
	if err != nil {
		return err
	}
	defer func() {
		stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		defer cancel()
		err = errors.Join(err, member.Stop(stopping))
	}()
	if err := c.ready(setup); err != nil {
		return err
	}
	pid, err := c.oracleProcess(setup)
	if err != nil {
		return err
	}
	for _, inFlight := range []int{len(c.Nodes), saturating} {
		s := oracleSample{nodes: len(c.Nodes), inFlight: inFlight}
		if s.rate, s.cpu, err = b.ask(ctx, member.Oracle(), pid, inFlight); err != nil {
			return err
		}
		b.say("oracle, %d nodes, %d in flight: %.0f requests/s, %.1f µs per request", s.nodes, inFlight, s.rate, s.cpu)
		r.oracles = append(r.oracles, s)
	}
	return nil
}

// oracleProcess returns the process of the system shard's leader. If that is the last member, which has no
// process, it transfers the leadership first.
func (c *cluster) oracleProcess(ctx context.Context) (pid int, _ error) {
	err := poll(ctx, "another process to lead the system shard", func() bool {
		var first uint64
		for i, n := range c.Nodes {
			status, err := c.clients[i].Status(ctx, n.Client)
			if err != nil {
				return false
			}
			if i == 0 {
				first = status.Header.MemberId
			}
			if status.Leader == status.Header.MemberId {
				pid = n.PID()
				if pid == 0 {
					_, _ = c.clients[i].MoveLeader(ctx, first) // the next poll shows the result
				}
				break
			}
		}
		return pid != 0
	})
	return pid, err
}

// ask requests one revision at a time from concurrent callers. It returns the responses per second, and the
// CPU time of process pid per response in microseconds.
func (b *bench) ask(ctx context.Context, oracle raft.Oracle, pid, callers int) (rate, cpu float64, _ error) {
	asking, cancel := context.WithCancel(ctx)
	defer cancel()
	var responses atomic.Int64
	g, asking := errgroup.WithContext(asking)
	for range callers {
		g.Go(func() error {
			for asking.Err() == nil {
				if _, err := oracle.Ask(asking, 1, raft.Leading{}); err != nil && asking.Err() == nil {
					return err
				}
				responses.Add(1)
			}
			return ctx.Err()
		})
	}
	type reading struct {
		at        time.Time
		responses int64
		cpu       time.Duration
		err       error
	}
	after := func(d time.Duration) (r reading) {
		timing.Sleep(asking, d)
		r.at, r.responses = time.Now(), responses.Load()
		r.cpu, r.err = rig.CPU(pid)
		return r
	}
	began, ended := after(b.warmup/2), after(b.duration)
	cancel()
	if err := errors.Join(g.Wait(), began.err, ended.err); err != nil {
		return 0, 0, err
	}
	n := float64(ended.responses - began.responses)
	if n == 0 {
		return 0, 0, errors.New("the oracle did not respond")
	}
	return n / ended.at.Sub(began.at).Seconds(), float64((ended.cpu - began.cpu).Microseconds()) / n, nil
}
