package contract

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

// LockBackend is the server around the lock service.
type LockBackend struct {
	Store LockStore
	Node  LockNode
	Host  LockHost
}

// Quota says whether the store's quota, the NOSPACE alarm and tenant quotas can reject a write.
type Quota bool

const (
	// WithinQuota is for ordinary writes.
	WithinQuota Quota = false
	// BeyondQuota is for releases, renewals, retries and cancellations. They can rewrite a queue entry, and rejecting
	// them would strand locks or let them expire.
	BeyondQuota Quota = true
)

// LockStore is the part of Store and Leases that locks use. It validates, admits and authorizes each call like
// a client's own, and its errors go to the client unchanged.
type LockStore interface {
	Reader
	ApplyLock(ctx context.Context, c *lockcmd.Command, quota Quota) (*lockcmd.Result, error)
	Txn(ctx context.Context, r *pb.TxnRequest, quota Quota) (*pb.TxnResponse, error)
	DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error)
	LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest, quota Quota) (*pb.LeaseGrantResponse, error)
	LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error)
	// LeaseRenew returns a TTL of 0 if there is no such lease, and LeaseTimeToLive a TTL of -1.
	LeaseRenew(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error)
	LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error)
}

// LockNode is the keyspace as the lock service itself reads it. It checks no permissions.
type LockNode interface {
	Watches
	// Prove reads InShard, without a scope.
	Prove(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
}

// LockHost describes the server's errors and settings.
type LockHost interface {
	// AsServer returns a context whose requests need no credentials. It is for
	// undoing what an authorized request wrote.
	AsServer(ctx context.Context) context.Context
	// Rejected reports whether an error means that the request was not applied and that a retry would
	// fail too.
	Rejected(err error) bool
	// Overloaded reports whether an error means that the request was not applied because a budget or a queue was full.
	Overloaded(err error) bool
	// Transient reports whether clients retry after an error: a timeout, an overload or an expired login.
	Transient(err error) bool
	// Stopping reports whether a call's context has ended because the server shuts down.
	Stopping(ctx context.Context) bool
	// MinTTL returns the shortest TTL of a lease in seconds.
	MinTTL() int64
}
