package router

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
)

// dataShard is all that the router uses of a data shard: a localShard or a remoteShard. Values are comparable,
// and equal for one shard within a routing.
type dataShard interface {
	shardLocation
	shardStatus
	shardLeadership
	shardWriter
	shardReader
	shardLeases
	shardWatcher
}

// shardLocation tells how this node reaches a shard.
type shardLocation interface {
	// replica returns this node's replica, or nil if it has none.
	replica() *localShard
	// remote returns the client of the other nodes' replicas, or nil if reads use this node's replica.
	remote() *remoteShard
}

// shardStatus describes a shard without contacting another node.
type shardStatus interface {
	ShardID() uint64
	Descriptor() *shard.Descriptor
	AuthBarrier() shard.AuthBarrier
	Rev() int64
	// reached returns the highest revision that this node has seen on a replica. The auth epoch barrier (AuthBarrier) is current
	// as of that revision. This does not hold for Rev, which also uses shard reports.
	reached() int64
	Resolved() int64
	Compacted() int64
	// size returns the logical size in bytes of all retained versions, plus the leases. sizes returns the same as retained,
	// and the size without history as current, so current <= retained.
	size() int64
	sizes() (retained, current int64)
}

// shardLeadership is what this node knows about a shard's leader.
type shardLeadership interface {
	// Serving returns the term in which this node leads, or 0.
	Serving() uint64
	led() bool
	// leaderNode returns the leader's node, or 0 if that is unknown or this one.
	leaderNode() uint64
	// knownLeader returns the leader without waiting, and a context that ends when that may have changed.
	knownLeader() (l leader.Leader, over context.Context, ok bool)
	AwaitLeader(ctx context.Context) error
	AnswerTimeout() time.Duration
}

// shardWriter calls a shard's leader, which takes writes and read barriers.
type shardWriter interface {
	// call calls fn with the leader, and retries within the request timeout while nothing was applied.
	call(ctx context.Context, fn func(context.Context, leader.Leader) error) error
	// write passes commands to the leader l, which call has found.
	write(ctx context.Context, l leader.Leader, commands []shard.Command, mode shard.WaitMode) []raft.Outcome
	// batchable reports whether a request suits a batch: as far as this node knows, the leader can queue it without contacting
	// another shard.
	batchable(request proto.Message) bool
	// upTo calls fn with the leader, with retries, and then ensures that reads see the log index that fn returns. If the shard is
	// frozen by then, it returns shard.ErrFrozen, because successors may already own the keys although the leader still leads.
	upTo(ctx context.Context, fn func(context.Context, leader.Leader) (index uint64, err error)) error
	// scopedBarrier is a read barrier for a scope. After an error the caller needs an ordinary one.
	scopedBarrier(ctx context.Context, scope *shard.Scope) error
	// barriers returns the read barriers that concurrent requests share.
	barriers() *barriers
	// Resolve raises the resolved revision to one that the leader has closed for all keys.
	Resolve(rev int64)
}

// shardReader reads a shard's keys.
type shardReader interface {
	// resolveFor returns a revision at which a serializable read can open spans. That is at least the allocated revision
	// rev, unless the shard is down.
	resolveFor(ctx context.Context, spans []keys.Span, rev int64) (int64, error)
	// viewAt opens a view of spans at a closed revision, once no key lock hides a change up to it. With newest
	// set, the view may be of a later revision. It returns errMoved if a compaction has passed rev.
	viewAt(ctx context.Context, spans []keys.Span, rev int64, newest bool) (shardView, error)
	// newestView opens the newest state as it is, without waiting for key locks.
	newestView() shardView
	// rangeStale reads the nearest replica, however stale it is.
	rangeStale(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error)
	// Retain keeps a local replica from being deleted during a long read.
	Retain() (release func())
	AwaitPhysicalCompaction(ctx context.Context, rev int64) error
	// changesAbove returns the newest revisions above rev that changed a key, at most n, in descending order.
	changesAbove(ctx context.Context, rev int64, n int) ([]int64, error)
}

// shardView reads one shard at one revision. The methods are those of mvcc.View.
type shardView interface {
	Rev() int64
	At(rev int64) error
	Forget(rev int64)
	OnlyLeasedChildren(dir []byte)
	OnlyLeasedValues(prefix []byte)
	Range(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error)
	RangeChunks(ctx context.Context, req *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error
	EachWithoutValue(ctx context.Context, span keys.Span, fn func(kv *mvccpb.KeyValue, valueBytes int) error) error
	RangeStream(ctx context.Context, req *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error
	Close()
}

// shardLeases reads a shard's leases, in a state that includes this node's earlier writes and read barriers.
type shardLeases interface {
	allLeases(ctx context.Context) ([]lease.Record, error)
	// ownedLease looks up a lease. After a scoped read barrier, pass the same scope to include registrations not yet applied.
	ownedLease(ctx context.Context, id int64, scope *shard.Scope) (ownedLease, error)
	// everyKey calls check for the keys of a lease, or of all leases for 0, until it fails. check must not call the shard.
	// It may skip the keys in except.
	everyKey(ctx context.Context, id int64, except keys.Set, check func(key []byte) error) error
	AttachedAt(ctx context.Context, id, rev int64) ([][]byte, error)
}

// ownedLease is a lease on the shard that owns it.
type ownedLease struct {
	ref    lease.Ref
	exists bool
	// registered are the other shards that may have keys attached to the lease.
	registered []uint64
}

// shardWatcher watches a shard's keys.
type shardWatcher interface {
	newWatchers(notify func()) shardWatchers
	// present returns the revision after which a new watcher without a start revision begins.
	present() int64
	// want asks the leader to close an allocated revision, so that watchers can progress to it. It does not wait.
	want(rev int64)
}

// shardWatchers is a group of watchers of one shard. The methods are those of mvcc.Group.
type shardWatchers interface {
	Pace(p mvcc.Pacer, cache *mvcc.HistoryCache)
	Add(id int64, o mvcc.WatchOptions) (rev int64)
	Remove(id int64) bool
	Close()
	Empty() bool
	Poll() (mvcc.WatchBatch, bool, error)
	Cursor(id int64) (rev int64, ok bool)
	shardWatchProgress
}

// shardWatchProgress reports the progress of a group of watchers.
type shardWatchProgress interface {
	Await(rev int64) bool
	Held() bool
	Progress() (rev int64, ok bool)
	ProgressOf(id int64) (rev int64, ok bool)
}
