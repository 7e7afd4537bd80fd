package node

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/node/config"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

const (
	// quotaInterval is the time between two checks of the quota. Lock commands trigger checks in between.
	quotaInterval = time.Second
	// quotaWarningInterval is the shortest time between two warnings.
	quotaWarningInterval = 10 * time.Minute
	// History is compacted only while it takes at least 1/minHistoryShare of the quota. A store that is
	// full of current keys thus keeps some history for its watchers.
	minHistoryShare = 20
	// A compaction takes one in compactionParts of the revisions, which spreads the work evenly over time.
	compactionParts = 16
)

// quotaWatch warns when the store reaches 75% of its quota. Users of the lock API do not expect to manage
// history, so by default it also compacts once that API has been used at this node. With --compact-near-quota, it always does.
type quotaWatch struct {
	store *router.Router
	// quota is in bytes; negative means none.
	quota int64
	// mayCompact reports whether compaction near the quota is on.
	mayCompact func() bool
	log        *slog.Logger
	throttle   *throttle
	forecast   retentionForecast

	stop    context.CancelFunc
	running sync.WaitGroup

	// locksUsed is set by the first lock command. wake, of capacity 1, requests a check.
	locksUsed atomic.Bool
	wake      chan struct{}

	// warned is the time of the last warning. It belongs to run.
	warned time.Time
}

// watchQuota starts the node's quotaWatch.
func (n *Node) watchQuota(c *config.Config) {
	ctx, stop := context.WithCancel(context.Background())
	w := &quotaWatch{
		store: n.router, quota: cmp.Or(c.QuotaBytes, api.DefaultQuotaBytes), log: n.log, wake: make(chan struct{}, 1), stop: stop,
	}
	w.mayCompact = func() bool {
		return c.CompactNearQuota || !c.CompactionConfigured && w.locksUsed.Load() && n.cluster.State().Cluster.Created != 0
	}
	if !c.CompactNearQuota {
		w.forecast.period, w.forecast.revisions = c.CompactionPeriod, c.CompactionRevisions
		if c.CompactionConfigured && w.quota > 0 {
			w.log.Warn("the compaction flags turn off compaction near the quota, so history can fill the store and stop all grants; "+
				"add --compact-near-quota, or size the quota for the retention", slog.Int64("quota_bytes", w.quota))
		}
	}
	n.metrics.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "latchkey_retention_projected_bytes",
		Help: "Size that the store reaches at the recent write rate before the retention lets it compact; 0 without a retention or with --compact-near-quota.",
	}, w.forecast.peak))
	w.throttle = &throttle{quota: w.quota, size: w.store.DBSize}
	w.running.Go(func() { w.run(ctx) })
	n.quota = w
}

func (w *quotaWatch) close() {
	w.stop()
	w.running.Wait()
}

func (w *quotaWatch) nearlyFull() bool { return w.quota > 0 && w.store.DBSize() >= w.quota/4*3 }

// lockCommand notes a use of the lock API, or a transaction that counts as one (see package locktxn).
func (w *quotaWatch) lockCommand() {
	w.locksUsed.Store(true)
	if w.nearlyFull() {
		select {
		case w.wake <- struct{}{}:
		default:
		}
	}
}

// run checks the quota until ctx ends.
func (w *quotaWatch) run(ctx context.Context) {
	for {
		select {
		case <-w.wake:
		case <-time.After(quotaInterval):
		case <-ctx.Done():
			return
		}
		if w.forecast.enabled() {
			retained, current := w.store.Sizes()
			w.forecast.observe(storeSample{at: time.Now(), retained: retained, current: current, revision: w.store.Revision()})
		}
		if err := w.check(ctx); err != nil && ctx.Err() == nil {
			w.log.Warn("compaction near the quota failed; retrying", slog.Any("error", err))
			timing.Sleep(ctx, quotaInterval)
		}
	}
}

// check compacts the oldest revisions until the store is below the threshold. Each further compaction takes twice the
// share, up to half.
func (w *quotaWatch) check(ctx context.Context) error {
	for parts := int64(compactionParts); w.nearlyFull(); parts = max(parts/2, 2) {
		retained, current := w.store.Sizes()
		if time.Since(w.warned) >= quotaWarningInterval {
			w.warned = time.Now()
			w.log.Warn("the store has reached 75% of its quota; writes fail at 100% unless history is compacted or --quota-backend-bytes is raised",
				slog.Int64("size_bytes", retained), slog.Int64("history_bytes", retained-current), slog.Int64("quota_bytes", w.quota))
		}
		if !w.mayCompact() || w.store.Reclaimable() < w.quota/minHistoryShare {
			break
		}
		w.throttle.arm()
		// Another node's compaction may be about to free enough.
		compacted, err := w.store.AwaitCompacted(ctx)
		if err != nil {
			return err
		}
		revisions := w.store.Revision() - compacted
		if revisions < 2 || !w.nearlyFull() {
			break
		}
		rev := compacted + max(revisions/parts, 1)
		// A physical compaction would wait for shards without a leader too.
		switch _, err := w.store.Compact(ctx, &pb.CompactionRequest{Revision: rev}); {
		case errors.Is(err, mvcc.ErrCompacted):
			return nil
		case err != nil:
			return err
		}
		if _, err := w.store.AwaitCompacted(ctx); err != nil {
			return err
		}
		w.log.Info("compacted older history to stay within the quota",
			slog.Int64("revision", rev), slog.Int64("size_bytes", w.store.DBSize()))
	}
	w.throttle.disarm()
	return nil
}
