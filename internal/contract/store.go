package contract

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Store is the keyspace. Requests have been validated, and response headers carry only the revision. An error is
// a sentinel of a lower package, or the context's.
type Store interface {
	Reader
	Writer
	// BatchShard returns the shard of a key, or false if Write would decline all grouped writes to it. It never waits.
	BatchShard(key []byte) (shard uint64, ok bool)
	// RangeStream passes the response to emit in chunks of about maxBytes. The last has the header, more and count.
	RangeStream(ctx context.Context, r *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error
	Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error)
}

// Leases is the lease table.
type Leases interface {
	LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error)
	LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error)
	// LeaseRenew renews a lease at the moment of the call. A TTL of 0 means that there is no such lease.
	LeaseRenew(ctx context.Context, id int64, admit AdmitFunc) (*pb.LeaseKeepAliveResponse, error)
	// LeaseRenewBatch makes one attempt to renew leases of one shard. It returns a TTL for each, or nil. Without a
	// positive TTL, the caller must call LeaseRenew.
	LeaseRenewBatch(ctx context.Context, ids []int64) (ttls []int64)
	LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error)
	LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error)
	// KnowsDataLeader reports whether this node knows the leader of any data shard.
	KnowsDataLeader() bool
	// LeaseOutOfSpace reports whether the shard of a lease, or for 0 every shard, lacks the disk space to grow.
	// LeaseGrant does not check that, so its caller must.
	LeaseOutOfSpace(id int64) bool
}

// AdmitFunc tells a scheduler that a renewal is about to wait for several shards, so that an unavailable shard cannot
// occupy the workers of others. It is called on the renewal's goroutine before that has any effect, and its error
// fails the renewal. A nil AdmitFunc admits everything.
type AdmitFunc func(shards []uint64) error
