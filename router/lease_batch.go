package router

import (
	"context"
	"errors"

	"github.com/latchkey-db/latchkey/router/leader"
)

// LeaseRenewBatch renews leases of one shard together. It renews none unless the caller may renew all.
func (r *Router) LeaseRenewBatch(ctx context.Context, ids []int64) (ttls []int64) {
	return r.routes().renewBatch(ctx, ids)
}

func (r *routing) renewBatch(ctx context.Context, ids []int64) (ttls []int64) {
	a, err := r.access(ctx)
	if err != nil || len(ids) == 0 {
		return nil
	}
	var owner dataShard
	for _, id := range ids {
		d, err := r.lease(id)
		if err != nil || owner != nil && d != owner {
			return nil
		}
		owner = d
	}
	if a.users.Enabled {
		// Checking the permissions for the leases' keys takes several round trips. If the shard is remote or was recently too
		// slow, the batch would probably time out, so let the caller renew the leases singly.
		if owner.replica() == nil || owner.replica().slowRenewals.active() {
			return nil
		}
		defer owner.replica().slowRenewals.startIfExpired(ctx)
		if errors.Join(r.leaseErrors(ctx, leaseCheck{access: a, mode: Grouped}, ids...)...) != nil {
			return nil
		}
	}
	if r.stillValidOnAll(a) != nil {
		return nil
	}
	_ = r.atLeader(ctx, owner, func(ctx context.Context, l leader.Leader) error {
		ttls, err = l.RenewBatch(ctx, a.epoch(), ids)
		return err
	})
	return ttls
}
