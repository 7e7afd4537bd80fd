package api

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/contract"
)

// lockStore is the backend of package lock. It calls the KV and Lease services, so that lock operations pass the same
// authentication and admission as clients' requests.
type lockStore struct {
	contract.LockSafety

	kv    *kvService
	lease *leaseService
	// watches is the backend itself, not the Watch service, so its watchers bypass permission checks.
	watches contract.Watches
}

// Write passes a batch through the KV service's checks.
func (s lockStore) Write(ctx context.Context, b contract.Batch) { s.kv.Write(ctx, b) }

// LeaseNear returns a lease ID on the shard of key.
func (s lockStore) LeaseNear(key []byte) int64 { return s.kv.store.LeaseNear(key) }

// Read serves a query. It authenticates the caller, unless the result is only for the server's own use.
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

// LeaseRenewAhead renews a lease without a read barrier (see contract.Reader). Both the renewal and the returned read
// function authenticate the caller.
func (s lockStore) LeaseRenewAhead(ctx context.Context, id int64, key []byte) (ttl int64, proved contract.RangeFunc, err error) {
	passed, err := checked(ctx, s.lease.gate, needUser, func(ctx context.Context) (read contract.RangeFunc, err error) {
		ttl, read, err = s.kv.store.LeaseRenewAhead(ctx, id, key)
		return read, err
	})
	return ttl, func(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
		return readAsCaller(ctx, s.kv, passed, r)
	}, err
}

// LeaseTimeToLive returns a lease's remaining TTL.
func (s lockStore) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	return s.lease.timeToLive(ctx, r)
}

// Divided reports whether keys lie on several shards.
func (s lockStore) Divided(key, end []byte) bool { return s.kv.store.Divided(key, end) }

// Prove reads keys of one shard after a read barrier of that shard, with the server's permissions.
func (s lockStore) Prove(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.kv.store.Read(auth.With(ctx, auth.Server), contract.Query{Range: r, Consistency: contract.InShard})
}

// NewWatchGroup returns watchers of this node.
func (s lockStore) NewWatchGroup() contract.WatchGroup { return s.watches.NewWatchGroup() }
