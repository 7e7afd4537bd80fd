package contract

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

// Store is the keyspace. Requests have been validated, and response headers carry only the revision. An error is
// a sentinel of a lower package, or the context's.
type Store interface {
	Reader
	Peeker
	Batcher
	// RangeStream passes the response to emit in chunks of about maxBytes. The last has the header, more and count.
	RangeStream(ctx context.Context, r *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error
	Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error)
	DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error)
	Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error)
	Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error)
	// ApplyLock runs a lock command. A command without a key may only grant leases.
	ApplyLock(ctx context.Context, c *lockcmd.Command) (*lockcmd.Result, error)
}

// RangeFunc serves a range request.
type RangeFunc = func(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error)

// Reader reads keys with the caller's permissions.
type Reader interface {
	Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	// RangeInShard is Range for the newest keys of one shard, without the system shard. It shows every acknowledged
	// change within scope, but its revision may be below those of other shards.
	RangeInShard(ctx context.Context, r *pb.RangeRequest, scope *Scope) (*pb.RangeResponse, error)
	// RangeEntries is Range in key order, but may omit the values that do not begin with lockcmd.EntryMark or have no lease.
	// With a limit it may return fewer keys, at least one.
	RangeEntries(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	// RangeQueue is Range for a prefix. It may omit keys that are not queue entries, but counts them, and values as
	// RangeEntries does. With a limit, the response has all entries if its count is within the limit.
	RangeQueue(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	// RangeQueueInShard is RangeQueue with the consistency of RangeInShard, if the prefix is on one shard.
	RangeQueueInShard(ctx context.Context, r *pb.RangeRequest, scope *Scope) (*pb.RangeResponse, error)
	// RangeLocal reads the local replica of a single shard without waiting and without checking
	// permissions. The response is only a hint.
	RangeLocal(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	// LeaseRenewAhead renews a lease that is on the shard of key, without a read barrier. proved returns nil until
	// that shard has applied a later proposal, and is then RangeInShard. A ttl of 0 means that nothing was renewed.
	LeaseRenewAhead(ctx context.Context, id int64, key []byte) (ttl int64, proved RangeFunc, err error)
	// LeaseNear returns a random positive lease ID that the shard of key owns. The same holds for its
	// keys.DelayLease.
	LeaseNear(key []byte) int64
	// Divided reports whether the keys of a range lie on several shards.
	Divided(key, end []byte) bool
}

// Peeker reads keys for the server itself. It checks no permissions.
type Peeker interface {
	// Peek is a serializable Range at revision least or later.
	Peek(ctx context.Context, r *pb.RangeRequest, least int64) (*pb.RangeResponse, error)
	// PeekQueue is to Peek as RangeQueue is to Range.
	PeekQueue(ctx context.Context, r *pb.RangeRequest, least int64) (*pb.RangeResponse, error)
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
}

// AdmitFunc tells a scheduler that a renewal is about to wait for several shards, so that an unavailable shard cannot
// occupy the workers of others. It is called on the renewal's goroutine before that has any effect, and its error
// fails the renewal. A nil AdmitFunc admits everything.
type AdmitFunc func(shards []uint64) error
