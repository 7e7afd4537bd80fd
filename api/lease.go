package api

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// leaseService is etcd's Lease service.
type leaseService struct {
	pb.UnsafeLeaseServer

	keyspace *keyspace.Keyspace
	routes   Routes
	cluster  Cluster
	streams  *streams
	// keepalives is the node's budget for keepalive streams.
	keepalives *budget.Keepalives
	// election is the election timeout.
	election time.Duration
}

var _ pb.LeaseServer = (*leaseService)(nil)

// LeaseGrant grants a lease. It raises a TTL that is below the minimum.
func (s *leaseService) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return s.keyspace.LeaseGrant(ctx, r, router.WithinQuota)
}

// LeaseRevoke ends a lease and deletes its keys.
func (s *leaseService) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return s.keyspace.LeaseRevoke(ctx, r)
}

// LeaseTimeToLive returns a lease's remaining TTL, which is -1 if the lease does not exist.
func (s *leaseService) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	resp, err := s.keyspace.LeaseTimeToLive(ctx, r)
	if err != nil {
		return nil, apierr.OrNoLeader(s.cluster.Leader(), err)
	}
	return resp, nil
}

// LeaseLeases lists the leases.
func (s *leaseService) LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return s.keyspace.LeaseLeases(ctx, r)
}

// LeaseKeepAlive renews leases concurrently, so the responses may be out of order.
func (s *leaseService) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	return newKeepAlive(s, stream).run()
}
