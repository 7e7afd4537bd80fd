package router

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/router/leader"
)

// Backend returns the router as the server's other layers call it.
func (r *Router) Backend() contract.Router { return backend{r} }

// backend replaces the methods of Router whose released signatures differ from the contract's.
type backend struct{ *Router }

// LeaseRenew renews a lease. If the permission check must wait for shards other than the owning one, it first passes their
// IDs to admit, which may be nil. An error from admit fails the renewal.
func (b backend) LeaseRenew(ctx context.Context, id int64, admit contract.AdmitFunc) (resp *pb.LeaseKeepAliveResponse, err error) {
	err = b.reroute(ctx, func(rt *routing) error {
		resp, err = rt.tryLeaseRenew(ctx, id, admit)
		return err
	})
	return resp, err
}

// WriteSnapshot writes a backup, and announces its size to w first.
func (b backend) WriteSnapshot(ctx context.Context, w contract.SnapshotWriter) error {
	return b.writeSnapshot(ctx, w, w, true)
}

// KnownAuthEpoch returns the highest epoch of the node's auth state and of the barriers that its watchers have passed.
func (b backend) KnownAuthEpoch() uint64 {
	return max(b.knownUsers().Epoch, uint64(b.authEpoch.Load()))
}

// NewWatchGroup returns the group as the contract's interface.
func (b backend) NewWatchGroup() contract.WatchGroup { return backendGroup{b.Router.NewWatchGroup()} }

type backendGroup struct{ *WatchGroup }

// Delivered is WatchGroup.Delivered. If ok is false, later is always true: the caller should ask again after Ready.
func (g backendGroup) Delivered(id, rev int64) (ok, later bool) {
	ok = g.WatchGroup.Delivered(id, rev)
	return ok, !ok
}

// LeaseRenewBatch renews leases of one shard together. It renews none unless the caller may renew all.
func (b backend) LeaseRenewBatch(ctx context.Context, ids []int64) (ttls []int64) {
	r := b.routes()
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
		if errors.Join(r.leaseErrors(ctx, leaseCheck{access: a, mode: contract.Grouped}, ids...)...) != nil {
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
