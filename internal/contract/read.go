package contract

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Reader reads keys.
type Reader interface {
	Read(ctx context.Context, q Query) (*pb.RangeResponse, error)
	// LeaseRenewAhead renews a lease, without a read barrier of the shard of key. proved returns nil until that
	// shard has applied a later proposal, and then reads InShard. A ttl of 0 means that the caller must renew as usual.
	LeaseRenewAhead(ctx context.Context, id int64, key []byte) (ttl int64, proved RangeFunc, err error)
	// LeaseNear returns a random positive lease ID that the shard of key owns. The same holds for its
	// keys.DelayLease.
	LeaseNear(key []byte) int64
	// Divided reports whether the keys of a range lie on several shards.
	Divided(key, end []byte) bool
}

// RangeFunc serves a range request.
type RangeFunc = func(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error)

// Query is a range request with options. Without any, it is etcd's Range.
type Query struct {
	Range       *pb.RangeRequest
	Consistency Consistency
	Filter      Filter
	// Scope limits the read barrier of InShard. It may be nil.
	Scope *Scope
	// MinRevision is the oldest state that Peek accepts.
	MinRevision int64
}

// NoLease is the lease ID of a key without a lease. No lease has it.
const NoLease int64 = 0

// Consistency says how recent the result of a query is.
type Consistency int

const (
	// AsRequested is linearizable, or serializable if the range request says so.
	AsRequested Consistency = iota
	// InShard reads the newest keys of one shard without the system shard. It shows every acknowledged change within
	// the scope, but its revision may be below those of other shards. A Queue on several shards is read AsRequested.
	InShard
	// Peek is serializable, and checks no permissions.
	Peek
	// Hint reads the nearest replica of one shard, however stale it is, and checks no permissions.
	Hint
)

// Internal reports whether the result is only for the server's own use. Such a read needs neither permissions nor a leader.
func (c Consistency) Internal() bool { return c == Peek || c == Hint }

// Filter says which keys and values a response may omit.
type Filter int

const (
	// AllKeys omits nothing.
	AllKeys Filter = iota
	// Entries is for a range in key order. It may omit the values that do not begin with lockcmd.EntryMark or have no lease.
	// With a limit it may return fewer keys, at least one.
	Entries
	// Queue is for a prefix. It may omit the same values, and also keys that are not queue entries, but counts those.
	// With a limit, the response has all entries if its count is within the limit.
	Queue
)
