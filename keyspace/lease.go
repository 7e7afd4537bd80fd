package keyspace

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/keyspace/validate"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/system"
)

// MinTTL returns the shortest TTL of a lease in seconds.
func (k *Keyspace) MinTTL() int64 { return k.rules.MinLeaseTTL }

// LeaseGrant grants a lease. It raises a TTL that is below the minimum.
func (k *Keyspace) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest, quota router.Quota) (*pb.LeaseGrantResponse, error) {
	cost := charged(leaseOverhead, quota)
	if err := k.admit.reserve(ctx, router.Single, cost); err != nil {
		return nil, err
	}
	resp, err := checked(ctx, k.Gate, NeedUser, func(ctx context.Context) (*pb.LeaseGrantResponse, error) {
		if err := k.admit.write(ctx, router.Single, proto.Size(r), cost > 0); err != nil {
			return nil, err
		}
		if cost > 0 && k.router.LeaseOutOfSpace(r.GetID()) {
			return nil, router.ErrNoSpace
		}
		if r.GetTTL() > validate.MaxLeaseTTL {
			return nil, ErrLeaseTTLTooLarge
		}
		return timed(ctx, k.times, "LeaseGrant", &pb.LeaseGrantRequest{ID: r.GetID(), TTL: max(r.GetTTL(), k.MinTTL())}, k.router.LeaseGrant)
	})
	if err != nil {
		return nil, err
	}
	resp.Header = k.Headers.Fill(resp.Header)
	return resp, nil
}

// LeaseRevoke ends a lease and deletes its keys.
func (k *Keyspace) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	resp, err := checked(ctx, k.Gate, NeedUser, func(ctx context.Context) (*pb.LeaseRevokeResponse, error) {
		if err := k.admit.write(ctx, router.Single, proto.Size(r), false); err != nil {
			return nil, err
		}
		return timed(ctx, k.times, "LeaseRevoke", r, k.router.LeaseRevoke)
	})
	if err != nil {
		return nil, err
	}
	resp.Header = k.Headers.Fill(resp.Header)
	return resp, nil
}

// LeaseTimeToLive returns a lease's remaining TTL, which is -1 if the lease does not exist.
func (k *Keyspace) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	resp, err := checked(ctx, k.Gate, NeedUser, func(ctx context.Context) (resp *pb.LeaseTimeToLiveResponse, err error) {
		if r.GetKeys() {
			resp, err = metered(ctx, k.budgets, k.router.LeaseTimeToLive, r)
		} else {
			resp, err = k.router.LeaseTimeToLive(ctx, r)
		}
		if errors.Is(err, lease.ErrNotFound) {
			return &pb.LeaseTimeToLiveResponse{ID: r.GetID(), TTL: -1}, nil
		}
		return resp, err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = k.Headers.Fill(resp.Header)
	return resp, nil
}

// LeaseLeases lists the leases.
func (k *Keyspace) LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	resp, err := checked(ctx, k.Gate, NeedUser, func(ctx context.Context) (*pb.LeaseLeasesResponse, error) {
		return metered(ctx, k.budgets, k.router.LeaseLeases, r)
	})
	if err != nil {
		return nil, err
	}
	resp.Header = k.Headers.Fill(resp.Header)
	return resp, nil
}

// LeaseRenew renews a lease at the moment of the call. The TTL is 0 if the lease does not exist. The response has no header.
func (k *Keyspace) LeaseRenew(ctx context.Context, id int64, admit router.AdmitFunc) (*pb.LeaseKeepAliveResponse, error) {
	return checked(ctx, k.Gate, NeedUser, func(ctx context.Context) (*pb.LeaseKeepAliveResponse, error) {
		resp, err := k.router.LeaseRenew(ctx, id, admit)
		if errors.Is(err, lease.ErrNotFound) {
			return &pb.LeaseKeepAliveResponse{ID: id}, nil
		}
		return resp, err
	})
}

// LeaseRenewBatch makes one attempt to renew leases of one shard. It returns a TTL for each, or nil. Without a
// positive TTL, the caller must call LeaseRenew, which reports any error.
func (k *Keyspace) LeaseRenewBatch(ctx context.Context, ids []int64) (ttls []int64) {
	ttls, _ = checked(ctx, k.Gate, NeedUser, func(ctx context.Context) ([]int64, error) {
		return k.router.LeaseRenewBatch(ctx, ids), nil
	})
	return ttls
}

// LeaseRenewAhead renews a lease, without a read barrier of the shard of key. proved returns nil until that shard has applied
// a later proposal, and then reads InShard with the checks of Read. A ttl of 0 means that the caller must renew as usual.
func (k *Keyspace) LeaseRenewAhead(ctx context.Context, id int64, key []byte) (ttl int64, proved router.RangeFunc, err error) {
	read, err := checked(ctx, k.Gate, NeedUser, func(ctx context.Context) (read router.RangeFunc, err error) {
		ttl, read, err = k.router.LeaseRenewAhead(ctx, id, key)
		return read, err
	})
	safe := func(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
		if err := k.trusted(ctx, router.Single, false); err != nil {
			return nil, err
		}
		return read(ctx, r)
	}
	return ttl, func(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
		return readAsCaller(ctx, k, func(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
			return metered(ctx, k.budgets, safe, r)
		}, r)
	}, err
}

// LeaseNear returns a random positive lease ID that the shard of key owns. The same holds for its keys.DelayLease.
func (k *Keyspace) LeaseNear(key []byte) int64 { return k.router.LeaseNear(key) }

// ReusesSessions reports whether every member can apply the commands of a reused session.
func (k *Keyspace) ReusesSessions() bool {
	return k.cluster.State().Cluster.Version >= system.ReusesSessions
}
