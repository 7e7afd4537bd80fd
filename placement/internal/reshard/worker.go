package reshard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/control"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// caughtUpBytes is the size of a round after which the sources are frozen. The rest is then about as small.
	caughtUpBytes = 2 * maxChunkBytes
	// maxThrottled is how long writes may be throttled. After that, a round that does not shrink aborts the reshard.
	maxThrottled = 30 * time.Second
	// minThrottle is the lowest write rate that a source is throttled to, in bytes per second.
	minThrottle = 16 << 10
)

var (
	errEnded     = errors.New("the reshard has ended")
	errBacklog   = errors.New("the copy cannot keep up with the writes; retry under less load")
	errNotFrozen = errors.New("a shard could not pause in time, because it has no leader or has unresolved cross-shard transactions")
)

// worker carries out one reshard. A failed reshard is never resumed.
type worker struct {
	d    *Driver
	id   uint64
	plan shardmap.Plan
	// epoch is that of the map that the plan replaces.
	epoch uint64
	// done receives the outcome.
	done chan error
	// copied and throttle are what heartbeats report; beatNow asks for one.
	copied, throttle atomic.Int64
	beatNow          chan struct{}
}

func newWorker(d *Driver, p shardmap.Plan, epoch uint64) *worker {
	return &worker{d: d, id: p.Targets[0], plan: p, epoch: epoch, done: make(chan error, 1), beatNow: make(chan struct{}, 1)}
}

// run returns when the targets serve on this node, or the reshard is aborted.
func (w *worker) run(ctx context.Context) error {
	log := w.d.c.Log.With(slog.Any("sources", w.plan.Sources), slog.Any("targets", w.plan.Targets))
	log.Info("resharding")
	began := time.Now()
	frozenAt, failure := w.copyAndCommit(ctx)
	// The record decides. A Commit whose outcome is unknown competes with this Abort.
	for w.running(w.d.c.Cluster.State()) {
		if err := w.d.abort(ctx, w.id, fmt.Sprint(failure)); err != nil {
			return err
		}
	}
	if state := w.d.c.Cluster.State(); state.Aborted(w.id) {
		if state.Reshard.ID == w.id {
			failure = errors.New(state.Reshard.Failure)
		}
		log.Warn("aborted a reshard", slog.Any("error", failure))
		return fmt.Errorf("%w: %v", control.ErrAborted, failure) //nolint:errorlint // the cause must not pass for an unknown outcome
	}
	w.d.c.Stall(ctx, "committed")
	if err := w.d.await(ctx, w.serves); err != nil {
		return err
	}
	log.Info("resharded", slog.Int64("bytes", w.copied.Load()), slog.Duration("took", time.Since(began)), slog.Duration("pause", time.Since(frozenAt)))
	return nil
}

// serves reports whether this node routes by the new map, and its replicas of the targets are active.
func (w *worker) serves(state *system.State) bool {
	return w.d.c.Replicas.Layout().State.Cluster.Epoch > w.epoch && !slices.ContainsFunc(w.plan.Targets, func(id uint64) bool {
		d := w.d.c.Replicas.Get(id)
		return state.Active(id) && d != nil && !d.Descriptor().HasDescriptor()
	})
}

func (w *worker) running(state *system.State) bool {
	return state.Reshard.Running && state.Reshard.ID == w.id
}

// copyAndCommit takes the steps up to the Commit, until one fails or the record has ended.
func (w *worker) copyAndCommit(ctx context.Context) (frozenAt time.Time, err error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(errEnded)
	wg.Go(func() { w.heartbeat(ctx) })
	wg.Go(func() {
		_ = w.d.await(ctx, func(state *system.State) bool { return !w.running(state) })
		cancel(errEnded)
	})
	w.d.c.Stall(ctx, "started")
	c, err := newCopier(ctx, w)
	if err != nil {
		return frozenAt, err
	}
	defer c.close()
	if err := c.copyKeys(ctx); err != nil {
		return frozenAt, err
	}
	w.d.c.Stall(ctx, "copied keys")
	if err := w.catchUp(ctx, c); err != nil {
		return frozenAt, err
	}
	w.d.c.Stall(ctx, "caught up")
	frozenAt = time.Now()
	if err := w.freeze(ctx, c); err != nil {
		return frozenAt, err
	}
	w.d.c.Stall(ctx, "frozen")
	seal, err := c.seal(ctx)
	if err != nil {
		return frozenAt, err
	}
	w.d.c.Stall(ctx, "sealed")
	return frozenAt, w.d.c.Cluster.ChangeReshard(ctx, &reshardcmd.Change{
		Reshard: w.id, Change: &reshardcmd.Change_Commit{Commit: &reshardcmd.Commit{Revision: seal.GetRevision(), Compacted: seal.GetCompacted()}},
	})
}

// heartbeat records the progress, which shows that the worker is alive and throttles the sources.
func (w *worker) heartbeat(ctx context.Context) {
	for ctx.Err() == nil {
		copied := w.copied.Load()
		progress := &reshardcmd.Progress{CopiedBytes: copied, TotalBytes: max(copied, w.d.size(w.plan.Sources)), Throttle: w.throttle.Load()}
		// If heartbeats keep failing, the system shard's leader aborts.
		_ = w.d.c.Cluster.ChangeReshard(ctx, &reshardcmd.Change{Reshard: w.id, Change: &reshardcmd.Change_Progress{Progress: progress}})
		select {
		case <-time.After(w.d.c.Election):
		case <-w.beatNow:
		case <-ctx.Done():
		}
	}
}

// catchUp copies rounds of changes until a round is small and the sources may be paused again. If rounds
// shrink too slowly, it stops pacing the copy. If that does not help, or they grow, it throttles writes.
func (w *worker) catchUp(ctx context.Context, c *copier) error {
	var throttled time.Time
	for last := w.copied.Load(); ; {
		began, before := time.Now(), w.copied.Load()
		if err := c.copyChanges(ctx); err != nil {
			return err
		}
		bytes, wait := w.copied.Load()-before, w.d.c.Spacing-time.Since(c.lastPause())
		switch {
		case wait > 0:
			bytes = 0
			if !timing.Sleep(ctx, min(wait, w.d.c.Election/4)) {
				return context.Cause(ctx)
			}
		case bytes <= caughtUpBytes:
			return nil
		case last == 0 || bytes < last-last/4:
		case !throttled.IsZero() && time.Since(throttled) > maxThrottled:
			return errBacklog
		case c.paced && bytes < last:
			c.paced = false
		default:
			c.paced = false
			if throttled.IsZero() {
				throttled = time.Now()
			}
			w.slowWrites(int64(float64(bytes) / max(time.Since(began).Seconds(), 1e-3)))
		}
		last = bytes
	}
}

// slowWrites halves the write rate that the sources admit, starting from the rate of the copy.
func (w *worker) slowWrites(copyRate int64) {
	rate := copyRate / int64(len(w.plan.Sources))
	if now := w.throttle.Load(); now != 0 {
		rate = min(rate, now)
	}
	w.throttle.Store(max(rate/2, minThrottle))
	select {
	case w.beatNow <- struct{}{}:
	default:
	}
}

// freeze returns when this node's replicas of all sources have applied this reshard's Freeze.
func (w *worker) freeze(ctx context.Context, c *copier) error {
	ctx, cancel := context.WithTimeoutCause(ctx, w.d.freezeTimeout(w.d.c.Cluster.State().Reshard), errNotFrozen)
	defer cancel()
	g, ctx := errgroup.WithContext(ctx)
	for _, s := range c.sources {
		g.Go(func() error {
			for !w.froze(s.Data) {
				err := w.d.write(ctx, s.Data, shard.KindFreeze, &reshardcmd.Step{Reshard: w.id})
				if w.froze(s.Data) {
					break
				}
				// The outcome is unknown, or an aborted reshard's late Freeze has to be undone first.
				if err != nil && !errors.Is(err, raft.ErrTimeout) && !errors.Is(err, shard.ErrFrozen) {
					return err
				}
				if !timing.Sleep(ctx, w.d.c.Election/100) {
					return context.Cause(ctx)
				}
			}
			return nil
		})
	}
	return g.Wait()
}

func (w *worker) froze(source *shard.Data) bool {
	stage := source.Stage()
	return stage.GetPhase() == reshardcmd.Stage_PHASE_FROZEN && stage.GetReshard() == w.id
}
