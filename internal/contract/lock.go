package contract

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// LockBackend is the server around the lock service.
type LockBackend struct {
	Store LockStore
	Node  LockNode
	Host  LockHost
}

// MaxDeparture is how long the lock service waits for a command or a cleanup after its caller has gone.
const MaxDeparture = 10 * time.Second

// LockStore is the part of Store and Leases that locks use. It validates, admits and authorizes each call like
// a client's own, and its errors go to the client unchanged.
type LockStore interface {
	Reader
	Writer
	LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest, quota Quota) (*pb.LeaseGrantResponse, error)
	LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error)
	// LeaseRenew returns a TTL of 0 if there is no such lease, and LeaseTimeToLive a TTL of -1.
	LeaseRenew(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error)
	LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error)
}

// LockNode is the keyspace as the lock service itself reads it. It checks no permissions.
type LockNode interface {
	Watches
	LockSafety
	// Prove reads InShard, without a scope.
	Prove(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
}

// LockSafety is the cluster state that decides whether a grant is safe.
type LockSafety interface {
	// TokenFloor returns the revision of the last restore or rollback, or 0. No acquire may return a lower token.
	TokenFloor() int64
	// KeepsMinimums reports whether all nodes support a lock's minimum hold. Until then, no acquire may promise one.
	KeepsMinimums() bool
}

// LockHost describes the server's errors and settings.
type LockHost interface {
	// AsServer returns a context whose requests need no credentials. It is for
	// undoing what an authorized request wrote.
	AsServer(ctx context.Context) context.Context
	// Permit returns the permit of a call that has been authorized, and goes on to follow a queue.
	Permit(access QueueAccess) Permit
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
