package lockcmd

import (
	"context"
	"math"
	"math/rand/v2"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/lock/queue"
)

// EntryMark begins every value that matters to a lock's queue.
const EntryMark = queue.Mark

// Store is the optional extension of lock.Store and api.Store for lock commands. The router implements it.
type Store interface {
	// ApplyLock runs a command with the caller's permissions. A command without a key may only grant leases.
	ApplyLock(ctx context.Context, c *Command) (*Result, error)
	// LeaseNear returns a random positive lease ID that the shard of key owns. The same holds for its
	// keys.DelayLease.
	LeaseNear(key []byte) int64
	// RangeEntries is Range in key order, but may omit the values that do not begin with EntryMark or have no lease.
	// With a limit it may return fewer keys, at least one.
	RangeEntries(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	// RangeQueue is Range for a prefix. It may omit keys that are not queue entries, but counts them, and values as
	// RangeEntries does. With a limit, the response has all entries if its count is within the limit.
	RangeQueue(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	// RangeQueueInShard is RangeQueue without the system shard, if the prefix is on one shard. It shows every
	// acknowledged change of these keys, but its revision may be below those of other shards.
	RangeQueueInShard(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	// RangeLocal reads the local replica of a single shard without waiting and without checking
	// permissions. The response is only a hint.
	RangeLocal(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
}

// Peeker is the optional extension of lock.Node and api.Store that reads a queue without the other keys under its prefix.
type Peeker interface {
	// PeekQueue is to Peek as RangeQueue is to Range.
	PeekQueue(ctx context.Context, r *pb.RangeRequest, least int64) (*pb.RangeResponse, error)
}

// Host is the optional extension of lock.Store that describes the server around the lock service.
type Host interface {
	// AsServer returns a context whose requests need no credentials and ignore the quota. It is for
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

// Ranger is what every store can do.
type Ranger interface {
	Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
}

// StoreOf returns store as a Store. If it is none, the result reports every command as Unsupported.
func StoreOf(store Ranger) Store {
	if s, ok := store.(Store); ok {
		return s
	}
	return plainStore{store}
}

// plainStore is a store without lock commands.
type plainStore struct{ Ranger }

// ApplyLock returns Unsupported.
func (plainStore) ApplyLock(context.Context, *Command) (*Result, error) {
	return &Result{Status: Unsupported}, nil
}

// LeaseNear returns an ID of any shard.
func (plainStore) LeaseNear([]byte) int64 { return DrawLease(0, math.MaxUint64) }

// RangeEntries is Range.
func (s plainStore) RangeEntries(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.Range(ctx, r)
}

// RangeQueue is Range.
func (s plainStore) RangeQueue(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.Range(ctx, r)
}

// RangeQueueInShard is Range.
func (s plainStore) RangeQueueInShard(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.Range(ctx, r)
}

// RangeLocal is Range.
func (s plainStore) RangeLocal(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.Range(ctx, r)
}

// DrawLease returns a random positive lease ID that has a positive keys.DelayLease. The positions of both
// lie in [start, end), which must be large.
func DrawLease(start, end uint64) int64 {
	for {
		id := keys.LeaseAt(start + rand.Uint64N(end-start-1))
		if delay, ok := keys.DelayLease(id); ok && id > 0 && delay > 0 {
			return id
		}
	}
}
