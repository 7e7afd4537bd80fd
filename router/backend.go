package router

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/contract"
)

// Backend returns the router as the server's other layers call it.
func (r *Router) Backend() contract.Router { return backend{r} }

// backend replaces the methods of Router whose released signatures differ from the contract's.
type backend struct{ *Router }

// RangeInShard adds the scope.
func (b backend) RangeInShard(ctx context.Context, req *pb.RangeRequest, scope *contract.Scope) (*pb.RangeResponse, error) {
	return routed(ctx, b.Router, readRequest{keys: req, scope: scope}, (*routing).tryRangeInShard)
}

// RangeQueueInShard adds the scope.
func (b backend) RangeQueueInShard(ctx context.Context, req *pb.RangeRequest, scope *contract.Scope) (*pb.RangeResponse, error) {
	q := queueRequest(req)
	q.scope = scope
	return routed(ctx, b.Router, q, (*routing).tryRangeQueueInShard)
}

// LeaseRenew adds the scheduler's admission.
func (b backend) LeaseRenew(ctx context.Context, id int64, admit contract.AdmitFunc) (resp *pb.LeaseKeepAliveResponse, err error) {
	err = b.reroute(ctx, func(rt *routing) error {
		resp, err = rt.tryLeaseRenew(ctx, id, admit)
		return err
	})
	return resp, err
}

// WriteSnapshot announces the size first.
func (b backend) WriteSnapshot(ctx context.Context, w contract.SnapshotWriter) error {
	return b.writeSnapshot(ctx, w, w.Announce, true)
}

// NewWatchGroup returns the group as the contract's interface.
func (b backend) NewWatchGroup() contract.WatchGroup { return backendGroup{b.Router.NewWatchGroup()} }

type backendGroup struct{ *WatchGroup }

// Delivered always gets a result, now or later.
func (g backendGroup) Delivered(id, rev int64) (ok, later bool) {
	ok = g.WatchGroup.Delivered(id, rev)
	return ok, !ok
}
