package node

import (
	"context"

	"github.com/latchkey-db/latchkey/node/compactor"
)

// startRetention starts the compaction that --auto-compaction-retention asks for, if any.
func (e *env) startRetention(r routed) {
	c := e.flags
	if c.CompactionPeriod > 0 || c.CompactionRevisions > 0 {
		retention := compactor.StartRetention(compactor.RetentionConfig{
			Store: r.router, Period: c.CompactionPeriod, Revisions: c.CompactionRevisions, Leads: r.leads, Log: e.log,
		})
		e.shutdown.add(stopJobs, retention.Close)
	}
}

// measureQuota registers the metrics of the compaction near the quota.
func (e *env) measureQuota(r routed) {
	e.metrics.Gauge("store_current_bytes", "Logical size of the current versions and leases, which no compaction can free.", func() float64 {
		_, current := r.router.Sizes()
		return float64(current)
	})
	e.metrics.Gauge("retention_projected_bytes",
		"Size that the store reaches at the recent write rate before the retention lets it compact; 0 without a retention or with --compact-near-quota.",
		func() float64 { return r.member.Quota.Status().ProjectedBytes })
}

// startShrinker starts returning the space of removed data to the file system.
func (e *env) startShrinker(s *storage, r routed) {
	c := compactor.ShrinkConfig{
		Sizes:      func() (data, stored int64) { return r.router.LocalSize(), int64(s.gate.stored()) },
		Defragment: func(ctx context.Context) error { return s.defragment(ctx, r.member) },
		Log:        e.log,
	}
	e.life.Go(func(ctx context.Context) { compactor.RunShrinker(ctx, c) })
}
