package node

import (
	"context"

	"github.com/latchkey-db/latchkey/node/compactor"
	"github.com/latchkey-db/latchkey/node/config"
)

// startRetention starts the compaction that --auto-compaction-retention asks for, if any.
func (n *Node) startRetention(c *config.Config) {
	if c.CompactionPeriod > 0 || c.CompactionRevisions > 0 {
		n.retention = compactor.StartRetention(compactor.RetentionConfig{
			Store: n.router, Period: c.CompactionPeriod, Revisions: c.CompactionRevisions, Log: n.log,
			Leads: func() bool { return n.cluster.Leader() == n.cluster.MemberID() },
		})
	}
}

// measureQuota registers the metrics of the compaction near the quota.
func (n *Node) measureQuota() {
	n.metrics.Gauge("store_current_bytes", "Logical size of the current versions and leases, which no compaction can free.", func() float64 {
		_, current := n.router.Sizes()
		return float64(current)
	})
	n.metrics.Gauge("retention_projected_bytes",
		"Size that the store reaches at the recent write rate before the retention lets it compact; 0 without a retention or with --compact-near-quota.",
		func() float64 { return n.member.Quota.Status().ProjectedBytes })
}

// startShrinker starts returning the space of removed data to the file system.
func (n *Node) startShrinker() {
	c := compactor.ShrinkConfig{
		Sizes:      func() (data, stored int64) { return n.router.LocalSize(), int64(n.stateGate.stored()) },
		Defragment: n.defragment,
		Log:        n.log,
	}
	n.life.Go(func(ctx context.Context) { compactor.RunShrinker(ctx, c) })
}
