package router

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/shard"
)

// RangeFunc serves a range request.
type RangeFunc = func(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error)

// Query is a range request with options. Without any, it is etcd's Range.
type Query struct {
	Range       *pb.RangeRequest
	Consistency Consistency
	Filter      Filter
	// Scope limits the read barrier of InShard. It may be nil.
	Scope *shard.Scope
	// MinRevision is the oldest state that Peek accepts.
	MinRevision int64
}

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
	// A placeholder keeps the value of a leased key from being empty. With a limit it may return fewer keys, at least one.
	Entries
	// Queue is for a prefix. It may omit the same values, and also keys that are not queue entries, but counts those.
	// With a limit, the response has all entries if its count is within the limit.
	Queue
)

// Range is Read for a range request without options.
func (r *Router) Range(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	return r.Read(ctx, Query{Range: req})
}
