package api

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/contract"
)

// lockStore is what locks stand on: the services that clients are served by, so that every
// request is validated, admitted and checked as theirs are.
type lockStore struct {
	kv    *kvService
	lease *leaseService
	// watches are this node's.
	watches contract.Watches
}

// Write makes writes as the caller.
func (s lockStore) Write(ctx context.Context, b contract.Batch) { s.kv.Write(ctx, b) }

// LeaseNear returns a lease ID on the shard of key.
func (s lockStore) LeaseNear(key []byte) int64 { return s.kv.store.LeaseNear(key) }

// Read serves a query.
func (s lockStore) Read(ctx context.Context, q contract.Query) (*pb.RangeResponse, error) {
	if q.Consistency.Internal() {
		return s.kv.store.Read(ctx, q)
	}
	return readAsCaller(ctx, s.kv, s.kv.store.Read, q)
}

// LeaseGrant grants a lease.
func (s lockStore) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest, quota contract.Quota) (*pb.LeaseGrantResponse, error) {
	return s.lease.grant(ctx, r, charged(leaseOverhead, quota))
}

// LeaseRevoke ends a lease with its keys.
func (s lockStore) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return s.lease.LeaseRevoke(ctx, r)
}

// LeaseRenew renews a lease.
func (s lockStore) LeaseRenew(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error) {
	return s.lease.renew(ctx, id, nil)
}

// LeaseRenewAhead renews a lease, and leaves the proof to what is applied later.
func (s lockStore) LeaseRenewAhead(ctx context.Context, id int64, key []byte) (
	ttl int64, proved func(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error), err error,
) {
	passed, err := checked(ctx, s.lease.gate, needUser, func(ctx context.Context) (
		read func(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error), err error,
	) {
		ttl, read, err = s.kv.store.LeaseRenewAhead(ctx, id, key)
		return read, err
	})
	return ttl, func(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
		return readAsCaller(ctx, s.kv, passed, r)
	}, err
}

// LeaseTimeToLive tells what a lease has left.
func (s lockStore) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	return s.lease.timeToLive(ctx, r)
}

// Divided reports whether keys lie on several shards.
func (s lockStore) Divided(key, end []byte) bool { return s.kv.store.Divided(key, end) }

// Prove reads keys of one shard, behind a proof of that shard, for the server itself.
func (s lockStore) Prove(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.kv.store.Read(auth.With(ctx, auth.Server), contract.Query{Range: r, Consistency: contract.InShard})
}

// NewWatchGroup returns watchers of this node.
func (s lockStore) NewWatchGroup() contract.WatchGroup { return s.watches.NewWatchGroup() }
