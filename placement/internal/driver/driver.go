package driver

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/placement/internal/reshard"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/system"
	"github.com/latchkey-db/latchkey/system/planner"
)

// Config describes the node that a Driver runs on.
type Config struct {
	Cluster *system.Cluster
	Board   *reports.Board
	// Reshard runs the splits and merges of the shards that this node holds.
	Reshard *reshard.Driver
	// Mesh reaches the other nodes.
	Mesh peercall.Mesh
	// Probation returns how much longer a node must be fit before it may lead, and whether it is unfit now.
	Probation func(node uint64) (left time.Duration, unfit bool)
	// Timeout is the request timeout.
	Timeout time.Duration
	Log     *slog.Logger
}

// Driver is one node's placement driver. Its methods are safe for concurrent use.
type Driver struct {
	c    Config
	life *lifetime.Lifetime

	// mu protects memory. It is never held while waiting.
	mu     sync.Mutex
	memory memory
}

// Start starts a driver. It is idle until the cluster has a replication factor or automatic sharding.
func Start(c Config) *Driver {
	d := &Driver{c: c, life: lifetime.New(context.Background())}
	d.observe()
	d.life.Go(func(ctx context.Context) {
		ticker := time.NewTicker(reports.Interval)
		defer ticker.Stop()
		var acting chan struct{}
		for {
			select {
			case <-ticker.C:
			case <-acting:
				acting = nil
				continue
			case <-ctx.Done():
				return
			}
			// The observations go on while a proposal is slow.
			if active := d.observe(); active && acting == nil {
				done := make(chan struct{})
				acting = done
				d.life.Go(func(context.Context) {
					defer close(done)
					d.act(ctx)
				})
			}
		}
	})
	return d
}

// Close stops the driver. Recorded moves go on.
func (d *Driver) Close() { d.life.Stop() }

func (d *Driver) leads() bool { return d.c.Cluster.Replica().Serving() != 0 }

// observe updates the memory, and reports whether this node has to plan.
func (d *Driver) observe() (active bool) {
	state, term := d.c.Cluster.State(), d.c.Cluster.Replica().Serving()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.memory.observe(state, d.c.Board, term)
	return term != 0 && enabled(state)
}

func enabled(state *system.State) bool { return state.Placement.Factor != 0 || state.Placement.Auto }

// View describes the cluster of a state as this node sees it.
func (d *Driver) View(state *system.State) *planner.Cluster {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.memory.view(state, d.c.Board)
}

// act plans once and takes the steps that need not wait.
func (d *Driver) act(ctx context.Context) {
	state := d.c.Cluster.State()
	view := d.View(state)
	plan := planner.Make(view)
	d.mu.Lock()
	d.memory.remember(&plan)
	d.mu.Unlock()
	for _, step := range plan.Steps {
		if step.Wait != "" || !d.leads() || ctx.Err() != nil {
			continue
		}
		s := stepOf(view, step)
		log := d.c.Log.With(slog.String("action", s.GetAction()), slog.Uint64("shard", step.Shard), slog.String("reason", step.Reason))
		if step.Key != nil {
			d.startReshard(ctx, step, log.With(slog.String("key", quote(step.Key))))
			continue
		}
		log = log.With(slog.String("from", s.GetFrom()), slog.String("to", s.GetTo()))
		switch err := d.record(ctx, step, state.Shards[step.Shard].Version); {
		case err == nil:
			log.Info("placement step")
		case errors.Is(err, system.ErrStale), ctx.Err() != nil:
			return // the other steps were planned from the same state
		default:
			log.Warn("placement step failed", slog.Any("error", err))
			return
		}
	}
}

// record records a move or its cancellation, unless the shard's record has changed since version.
func (d *Driver) record(ctx context.Context, step planner.Step, version uint64) error {
	ctx, cancel := context.WithTimeout(ctx, d.c.Timeout)
	defer cancel()
	if step.Action == planner.CancelMove {
		return d.c.Cluster.CancelMove(ctx, step.Shard, version)
	}
	if err := d.c.Cluster.AutoMove(ctx, step.Shard, version, step.From, step.To); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if h := d.memory.shards[step.Shard]; h != nil {
		h.reason = step.Reason
	}
	return nil
}

// startReshard runs a split or merge in the background, so that repairs go on meanwhile.
func (d *Driver) startReshard(ctx context.Context, step planner.Step, log *slog.Logger) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.memory.reshardReason = step.Reason
	log.Info("placement step")
	d.life.Go(func(context.Context) {
		err := d.reshard(ctx, &ReshardCall{Keys: [][]byte{step.Key}, Merge: step.Action == planner.Merge, Automatic: true}, nil)
		if err != nil && ctx.Err() == nil {
			log.Warn("placement step failed", slog.Any("error", err))
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		d.memory.reshardReason = ""
		if err == nil {
			d.memory.reshards = failureStreak{}
		} else {
			d.memory.reshards.fail()
		}
	})
}
