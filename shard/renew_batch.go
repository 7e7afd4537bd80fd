package shard

import (
	"context"

	"github.com/latchkey-db/latchkey/lease"
)

// RenewBatch is Renew for several leases, with one read barrier. It declines, with a TTL of 0, each lease that is
// missing, is ending, needs a log entry or has a lock delay. The caller passes those to Renew.
func (d *Data) RenewBatch(ctx context.Context, epoch AuthEpoch, ids []int64) (ttls []int64, err error) {
	renewals := make([]renewal, len(ids))
	for i, id := range ids {
		if renewals[i], err = d.renewClock(epoch, id); err != nil {
			return nil, err
		}
	}
	d.replica.Stall("renewed")
	if err := d.confirmServing(ctx); err != nil {
		return nil, err
	}
	if err := d.checkEpoch(epoch); err != nil {
		return nil, err
	}
	ttls = make([]int64, len(ids))
	for i, id := range ids {
		if renewals[i].Status != lease.Live || !d.keeper.isCurrent(renewals[i].clock) {
			continue
		}
		rec, ok := d.leases.Get(id)
		if _, paired := d.delayLease(id); ok && !rec.Ending && !paired {
			ttls[i] = rec.TTL
			d.observer.LeaseRenewed()
		}
	}
	return ttls, nil
}
