package router

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/shard"
)

// leaderCheckInterval is how often a wait for a shard checks that the shard still has a leader.
const leaderCheckInterval = 100 * time.Millisecond

// hasLeader reports whether this node knows of a leader, if only from a recent report.
func hasLeader(d dataShard) bool { return d.led() || d.leaderNode() != 0 }

// Leaderless returns the data shards of which this node knows no leader, in ascending order.
func (r *Router) Leaderless() (shards []uint64) {
	for id, d := range r.routes().shards {
		if !hasLeader(d) {
			shards = append(shards, id)
		}
	}
	slices.Sort(shards)
	return shards
}

// KnowsDataLeader reports whether this node knows the leader of at least one data shard.
func (r *Router) KnowsDataLeader() bool {
	for _, d := range r.routes().shards {
		if hasLeader(d) {
			return true
		}
	}
	return false
}

// whileLed runs wait, and cancels it once led reports that d has no leader. It returns nil for a shard without a leader.
func whileLed(ctx context.Context, d dataShard, led func(dataShard) bool, wait func(context.Context) error) error {
	if !led(d) {
		return nil
	}
	var checking sync.WaitGroup
	defer checking.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	checking.Go(func() {
		for led(d) {
			if !timing.Sleep(ctx, leaderCheckInterval) {
				return
			}
		}
		cancel(errLeaderless)
	})
	if err := wait(ctx); !errors.Is(context.Cause(ctx), errLeaderless) {
		return err
	}
	return nil
}

var errLeaderless = errors.New("the shard has no leader")

// mayHaveLeader reports whether this node knows a leader of d, or another node has recently reported one. Just after
// startup it is always true, because the first reports take a while to arrive.
func (r *Router) mayHaveLeader(d dataShard) bool {
	report, _ := r.reports.Shard(d.ShardID())
	return hasLeader(d) || report.Fresh() || time.Since(r.started) < r.election+2*reports.Interval
}

// AwaitCaughtUp waits until each local replica that has a leader has applied the writes that were acknowledged
// before the call. A replica that has caught up once is not checked again.
func (r *Router) AwaitCaughtUp(ctx context.Context) error {
	return r.awaitCaughtUp(ctx, r.mayHaveLeader)
}

func (r *Router) awaitCaughtUp(ctx context.Context, led func(dataShard) bool) error {
	var g errgroup.Group
	for _, d := range r.routes().local {
		if d.caughtUp.Load() {
			continue
		}
		g.Go(func() error {
			return whileLed(ctx, d, led, func(ctx context.Context) error {
				if err := r.confirm(ctx, d); err != nil && !errors.Is(err, shard.ErrFrozen) {
					return fmt.Errorf("shard %d has not caught up: %w", d.ShardID(), err)
				}
				d.caughtUp.Store(true)
				return nil
			})
		})
	}
	return g.Wait()
}
