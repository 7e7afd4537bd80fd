package compactor

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

const (
	// quotaInterval is the time between two checks of the quota. Writes trigger checks in between.
	quotaInterval = time.Second
	// quotaWarningInterval is the shortest time between two warnings.
	quotaWarningInterval = 10 * time.Minute
	// reportInterval is the shortest time between two log records about compactions.
	reportInterval = time.Minute
	// History is compacted only while it takes at least 1/minHistoryShare of the quota. A store that is
	// full of current keys thus keeps some history for its watchers.
	minHistoryShare = 20
	// A compaction takes one in compactionParts of the revisions, which spreads the work evenly over time.
	compactionParts = 16
	// roomInterval is how often a write that waits for room checks the size of the store.
	roomInterval = 100 * time.Millisecond
)

// Store is the part of the router that Quota uses.
type Store interface {
	Revision() int64
	DBSize() int64
	Sizes() (retained, current int64)
	Reclaimable() int64
	Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error)
	AwaitCompacted(ctx context.Context) (int64, error)
}

// QuotaConfig configures a Quota.
type QuotaConfig struct {
	Store Store
	// Bytes is the quota; negative means none.
	Bytes int64
	// Compacts is --compact-near-quota.
	Compacts bool
	// Period and Revisions are as in RetentionConfig, or 0 without a retention.
	Period    time.Duration
	Revisions int64
	Log       *slog.Logger
}

// Quota compacts the oldest history when the store reaches 75% of its quota. It warns if it may not, or if that frees too little.
type Quota struct {
	c        QuotaConfig
	throttle *throttle
	forecast retentionForecast

	life *lifetime.Lifetime

	// wake, of capacity 1, requests a check.
	wake chan struct{}
	// exhausted counts the checks that left the store nearly full, because too little history remained.
	exhausted atomic.Int64

	// warned is the time of the last warning. It belongs to run.
	warned time.Time
	// reports limits the log records about compactions.
	reports rate.Sometimes
}

// StartQuota starts watching the quota. The caller must call Close.
func StartQuota(c QuotaConfig) *Quota {
	w := &Quota{c: c, throttle: &throttle{quota: c.Bytes, size: c.Store.DBSize}, wake: make(chan struct{}, 1)}
	w.reports.Interval = reportInterval
	if !c.Compacts {
		w.forecast.period, w.forecast.revisions = c.Period, c.Revisions
		if c.Bytes > 0 {
			c.Log.Warn("the compaction flags turn off compaction near the quota, so history can fill the store and stop all grants; "+
				"add --compact-near-quota, or size the quota for the retention", slog.Int64("quota_bytes", c.Bytes))
		}
	}
	w.life = lifetime.Start(w.run)
	return w
}

// Close stops the checks and waits for them. It is idempotent.
func (w *Quota) Close() { w.life.Stop() }

// QuotaStatus is the current state of a Quota.
type QuotaStatus struct {
	// NearlyFull says that the store has reached 75% of its quota.
	NearlyFull bool
	// Throttling says that a compaction is running, and that acquires are delayed if they outrun it.
	Throttling bool
	// ProjectedBytes is the size at which the retention lets the store peak. It is 0 without a retention or with Compacts.
	ProjectedBytes float64
}

// Status returns the current state.
func (w *Quota) Status() QuotaStatus {
	return QuotaStatus{NearlyFull: w.nearlyFull(), Throttling: w.throttle.from.Load() > 0, ProjectedBytes: w.forecast.peak()}
}

// Admit delays an acquire while writers outrun the compaction. Other requests pass at once.
func (w *Quota) Admit(ctx context.Context, mode router.Mode, request proto.Message) error {
	return w.throttle.admit(ctx, mode, request)
}

// threshold is the size in bytes from which the store is nearly full.
func (w *Quota) threshold() int64 { return w.c.Bytes / 4 * 3 }

func (w *Quota) nearlyFull() bool { return w.c.Bytes > 0 && w.c.Store.DBSize() >= w.threshold() }

// NoteWrite starts a compaction at once if a write has made one due.
func (w *Quota) NoteWrite() {
	if w.c.Compacts && w.nearlyFull() {
		select {
		case w.wake <- struct{}{}:
		default:
		}
	}
}

// AwaitRoom waits while compaction frees space, and reports whether bytes more then fit into the quota.
// It returns false if compaction is off or can free no more, and an error only if ctx ends.
func (w *Quota) AwaitRoom(ctx context.Context, bytes int64) (bool, error) {
	exhausted := w.exhausted.Load()
	for size := w.c.Store.DBSize(); size+bytes >= w.c.Bytes; size = w.c.Store.DBSize() {
		if !w.c.Compacts || size < w.threshold() || w.exhausted.Load() != exhausted {
			return false, nil
		}
		w.NoteWrite()
		if !timing.Sleep(ctx, roomInterval) {
			return false, context.Cause(ctx)
		}
	}
	return true, nil
}

// run checks the quota until ctx ends.
func (w *Quota) run(ctx context.Context) {
	for {
		select {
		case <-w.wake:
		case <-time.After(quotaInterval):
		case <-ctx.Done():
			return
		}
		if w.forecast.enabled() {
			retained, current := w.c.Store.Sizes()
			w.forecast.observe(storeSample{at: time.Now(), retained: retained, current: current, revision: w.c.Store.Revision()})
		}
		if err := w.check(ctx); err != nil && ctx.Err() == nil {
			w.c.Log.Warn("compaction near the quota failed; retrying", slog.Any("error", err))
			timing.Sleep(ctx, quotaInterval)
		}
	}
}

// check compacts the oldest revisions until the store is below the threshold. Each further compaction takes twice the
// share, up to half.
func (w *Quota) check(ctx context.Context) error {
	for parts := int64(compactionParts); w.nearlyFull(); parts = max(parts/2, 2) {
		if !w.c.Compacts || w.c.Store.Reclaimable() < w.c.Bytes/minHistoryShare {
			w.giveUp()
			break
		}
		w.throttle.arm()
		// Another node's compaction may be about to free enough.
		compacted, err := w.c.Store.AwaitCompacted(ctx)
		if err != nil {
			return err
		}
		if !w.nearlyFull() {
			break
		}
		revisions := w.c.Store.Revision() - compacted
		if revisions < 1 {
			w.giveUp()
			break
		}
		rev := compacted + max(revisions/parts, 1)
		// A physical compaction would wait for shards without a leader too.
		switch _, err := w.c.Store.Compact(ctx, &pb.CompactionRequest{Revision: rev}); {
		case errors.Is(err, mvcc.ErrCompacted):
			return nil
		case err != nil:
			return err
		}
		if _, err := w.c.Store.AwaitCompacted(ctx); err != nil {
			return err
		}
		w.reports.Do(func() {
			w.c.Log.Info("compacted older history to stay within the quota",
				slog.Int64("revision", rev), slog.Int64("size_bytes", w.c.Store.DBSize()))
		})
	}
	w.throttle.disarm()
	return nil
}

// giveUp tells waiting writes that the store stays nearly full. Within a rate limit, it tells the operator too.
func (w *Quota) giveUp() {
	w.exhausted.Add(1)
	if time.Since(w.warned) < quotaWarningInterval {
		return
	}
	w.warned = time.Now()
	retained, current := w.c.Store.Sizes()
	w.c.Log.Warn("the store has reached 75% of its quota; writes fail at 100% unless you delete keys, compact the history or raise --quota-backend-bytes",
		slog.Int64("size_bytes", retained), slog.Int64("history_bytes", retained-current), slog.Int64("quota_bytes", w.c.Bytes))
}
