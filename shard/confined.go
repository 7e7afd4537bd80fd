package shard

import (
	"time"

	"github.com/latchkey-db/latchkey/internal/base/revset"
)

// confined reports whether other shards can ignore the revisions of a command. They cannot ignore a Decide's, at which
// they may change too, or a Freeze's, above which a shard's keys may change on its successors.
func confined(k Kind) bool {
	return needsAuthBarrier(k) || k == kindAuthorized || k == kindLeaseExpire || k == kindLeaseEnd || k == kindLeaseDrop || k == kindLeaseUnregister
}

// reportPublished tells the router about the run's revisions. Their changes must be visible.
func (r *dataRun) reportPublished() {
	crossShard := len(r.prepared)+len(r.decided) > 0
	if others := r.d.others.Load(); others != nil && (crossShard || len(r.confined) > 0) {
		(*others).Published(Published{ShardID: r.d.replica.ShardID(), Store: r.d.store, Confined: r.confined, CrossShard: crossShard})
	}
}

// ResolveWithin raises the resolved revision as far as published has no gap. That set must have only confined revisions,
// published by this replica or by those of other shards. gapSince is that of revset.Set.Reach.
func (d *Data) ResolveWithin(published *revset.Set) (gapSince time.Time) {
	if !d.staging.changing.TryRLock() {
		return time.Time{}
	}
	defer d.staging.changing.RUnlock()
	if d.paused() || !d.Descriptor().Ordered {
		return time.Time{}
	}
	resolved := d.store.Resolved()
	rev, gapSince := published.Reach(resolved)
	if rev > resolved {
		d.store.Resolve(rev)
	}
	return gapSince
}
