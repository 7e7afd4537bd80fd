package lock

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// Keyspace is the part of keyspace.Keyspace that locks use, which documents the methods. Tests wrap or replace it. Its errors
// go to the client unchanged.
type Keyspace interface {
	router.Writer
	Leases
	Read(ctx context.Context, q router.Query) (*pb.RangeResponse, error)
	ReadAsServer(ctx context.Context, q router.Query) (*pb.RangeResponse, error)
	NewWatchGroup() router.Watchers
	QueueAccess(prefix, entry string) *keyspace.AccessCheck
	Divided(key, end []byte) bool
	TokenFloor() int64
}

// Leases is the part of Keyspace for leases.
type Leases interface {
	LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest, quota router.Quota) (*pb.LeaseGrantResponse, error)
	LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error)
	LeaseRenew(ctx context.Context, id int64, admit router.AdmitFunc) (*pb.LeaseKeepAliveResponse, error)
	LeaseRenewAhead(ctx context.Context, id int64, key []byte) (ttl int64, readConfirmed router.RangeFunc, err error)
	LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error)
	LeaseNear(key []byte) int64
	MinTTL() int64
	ReusesSessions() bool
}
