package api

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/validate"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/lease"
)

// leaseService is etcd's Lease service over Leases.
type leaseService struct {
	pb.UnsafeLeaseServer

	leases  contract.Leases
	headers headers
	rules   *validate.Rules
	admit   *admission
	streams *streams
	gate    *gate
	// keepalives is the node's budget for keepalive streams.
	keepalives *budget.Keepalives
	// election is the election timeout.
	election time.Duration
	// shardOfLease returns the shard that owns a lease. If it is nil, all leases are on one shard.
	shardOfLease func(id int64) uint64
}

var _ pb.LeaseServer = (*leaseService)(nil)

// LeaseGrant grants a lease. It raises a TTL that is below the minimum.
func (s *leaseService) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return s.grant(ctx, r, leaseOverhead)
}

// grant grants a lease that counts as cost bytes against the quota.
func (s *leaseService) grant(ctx context.Context, r *pb.LeaseGrantRequest, cost int) (*pb.LeaseGrantResponse, error) {
	if err := s.admit.reserve(ctx, contract.Single, cost); err != nil {
		return nil, err
	}
	resp, err := checked(ctx, s.gate, needUser, func(ctx context.Context) (*pb.LeaseGrantResponse, error) {
		if err := s.admit.write(ctx, contract.Single, proto.Size(r), cost > 0); err != nil {
			return nil, err
		}
		if cost > 0 && s.leases.LeaseOutOfSpace(r.GetID()) {
			return nil, apierr.DiskFullError{}
		}
		if r.GetTTL() > validate.MaxLeaseTTL {
			return nil, apierr.ErrLeaseTTLTooLarge
		}
		return s.leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{
			ID:  r.GetID(),
			TTL: max(r.GetTTL(), s.rules.MinLeaseTTL),
		})
	})
	if err != nil {
		return nil, err
	}
	resp.Header = s.headers.fill(resp.Header)
	return resp, nil
}

// LeaseRevoke ends a lease and deletes its keys.
func (s *leaseService) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	resp, err := checked(ctx, s.gate, needUser, func(ctx context.Context) (*pb.LeaseRevokeResponse, error) {
		if err := s.admit.write(ctx, contract.Single, proto.Size(r), false); err != nil {
			return nil, err
		}
		return s.leases.LeaseRevoke(ctx, r)
	})
	if err != nil {
		return nil, err
	}
	resp.Header = s.headers.fill(resp.Header)
	return resp, nil
}

// LeaseTimeToLive returns a lease's remaining TTL, which is -1 if the lease does not exist.
func (s *leaseService) LeaseTimeToLive(
	ctx context.Context, r *pb.LeaseTimeToLiveRequest,
) (*pb.LeaseTimeToLiveResponse, error) {
	resp, err := s.timeToLive(ctx, r)
	return resp, apierr.OrNoLeader(s.headers.cluster, err)
}

// timeToLive is LeaseTimeToLive, but never turns a timeout into "no leader".
func (s *leaseService) timeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	resp, err := checked(ctx, s.gate, needUser, func(ctx context.Context) (*pb.LeaseTimeToLiveResponse, error) {
		resp, err := s.leases.LeaseTimeToLive(ctx, r)
		if errors.Is(err, lease.ErrNotFound) {
			return &pb.LeaseTimeToLiveResponse{ID: r.GetID(), TTL: -1}, nil
		}
		return resp, err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = s.headers.fill(resp.Header)
	return resp, nil
}

// LeaseLeases lists the leases.
func (s *leaseService) LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	resp, err := checked(ctx, s.gate, needUser, func(ctx context.Context) (*pb.LeaseLeasesResponse, error) {
		return s.leases.LeaseLeases(ctx, r)
	})
	if err != nil {
		return nil, err
	}
	resp.Header = s.headers.fill(resp.Header)
	return resp, nil
}

// renew renews one lease. The TTL is 0 if the lease does not exist.
func (s *leaseService) renew(ctx context.Context, id int64, admit contract.AdmitFunc) (*pb.LeaseKeepAliveResponse, error) {
	return checked(ctx, s.gate, needUser, func(ctx context.Context) (*pb.LeaseKeepAliveResponse, error) {
		resp, err := s.leases.LeaseRenew(ctx, id, admit)
		if errors.Is(err, lease.ErrNotFound) {
			return &pb.LeaseKeepAliveResponse{ID: id}, nil
		}
		return resp, err
	})
}

// shardOf returns the shard that owns a lease, or 0 if the store has no shards.
func (s *leaseService) shardOf(id int64) uint64 {
	if s.shardOfLease == nil {
		return 0
	}
	return s.shardOfLease(id)
}

// LeaseKeepAlive renews leases concurrently, so the responses may be out of order.
func (s *leaseService) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	return newKeepAlive(s, stream).run()
}
