package metrics

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/router/reports"
)

// KeyDetached passes the removal of a leased key to the lock metrics.
func (m *Metrics) KeyDetached(id int64, key []byte, rev int64) { m.Locks.KeyDetached(id, key, rev) }

// KeyExpired passes a key that an expiry deletes to the log of expiries.
func (m *Metrics) KeyExpired(id int64, key []byte, rev int64, leading bool) {
	m.Expiries.KeyExpired(id, key, rev, leading)
}

// ShareLocks passes holds to other nodes while nodes may lack replicas, until ctx ends.
func (m *Metrics) ShareLocks(ctx context.Context, of *member.Member) {
	measurer := func(key string) uint64 { return lockMeasurer(of, key) }
	periodic.Run(ctx, reports.Interval, func() {
		if !of.Cluster.State().Partial() && !of.Board.Shortage() {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, reports.Interval)
		defer cancel()
		m.Locks.Share(ctx, of.Peers(), measurer)
	})
}

// lockMeasurer returns the node that leads a key's shard, or 0 if this node has a replica of it.
func lockMeasurer(of *member.Member, key string) uint64 {
	layout := of.Replicas.Layout()
	id := layout.State.Map.Owner(keys.Position([]byte(key)))
	if report, _ := of.Board.Shard(id); layout.Shards[id] == nil && report.Node != of.Roster.Self() {
		return report.Node
	}
	return 0
}
