package lock

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/mvcc"
)

// These interfaces are released and cannot change. The service calls their counterparts in internal/contract.

// Store is the keyspace and its leases. Calls are made with the context of the client's
// call, and so with its rights; errors are passed on to the client as they are.
type Store interface {
	Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error)
	Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	// RangeInShard is Range of keys of one shard, behind a proof of that shard alone.
	RangeInShard(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error)
	LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error)
	LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error)
	// LeaseRenew renews a lease at the moment of the call. A TTL of 0 says that there is no
	// such lease.
	LeaseRenew(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error)
	// LeaseRenewAhead renews a lease, without a read barrier of the shard of key. proved returns a nil response until that
	// shard has applied a later proposal. Then it reads like RangeInShard, from a state that follows the renewal. A ttl
	// of 0 means that the caller must renew as usual.
	LeaseRenewAhead(ctx context.Context, id int64, key []byte) (
		ttl int64, proved func(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error), err error)
	// LeaseTimeToLive tells what a lease has left, a TTL of -1 that there is no such lease.
	LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error)
	// Divided reports whether keys of a range lie on several shards, so that no transaction
	// can hold them all.
	Divided(key, end []byte) bool
}

// Node is the keyspace as this node itself reads it. No rights are asked for it.
type Node interface {
	// Peek answers a range request from what the node knows at revision least or later.
	Peek(ctx context.Context, r *pb.RangeRequest, least int64) (*pb.RangeResponse, error)
	// Watchers returns watchers of what this node applies.
	Watchers() Watchers
	// Prove answers a range request for keys of one shard, behind a proof of that shard alone.
	Prove(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
}

// Watchers are some watchers of the keyspace. One goroutine calls the methods.
type Watchers interface {
	// Add starts a watcher and returns a revision up to which it has been handed everything;
	// without a start in o it is handed all after that.
	Add(id int64, o mvcc.WatchOptions) (rev int64)
	Remove(id int64) bool
	// Ready is readable when Poll may have something.
	Ready() <-chan struct{}
	// Poll returns the next batch, or false.
	Poll() (mvcc.WatchBatch, bool, error)
	Close()
}
