package router

import (
	"context"
	"time"

	"github.com/latchkey-db/latchkey/internal/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard"
)

// dataShard is all that the router uses of a data shard. Values are comparable, and equal for one shard.
type dataShard interface {
	shardStatus
	shardWriter
	shardProgress
	shardReader
	shardLeases
	shardWatcher
}

// shardStatus describes a shard without contacting another node.
type shardStatus interface {
	ShardID() uint64
	Shape() *shard.Shape
	Fence() shard.Fence
	Frozen() bool
	Rev() int64
	Compacted() int64
	Size() int64
	LeaseSize() int64
}

// shardWriter finds a shard's leader, which takes writes and read barriers.
type shardWriter interface {
	caller() *raft.Caller[Leader]
	// proofs returns the read barriers that concurrent requests share.
	proofs() *proofs
	Serving() uint64
	Leader() raft.Leader
	LeaderUntil() (raft.Leader, context.Context)
	LeaderOfTerm() (raft.Leader, context.Context)
	AwaitLeader(ctx context.Context) error
	AnswerTimeout() time.Duration
}

// shardProgress tells how far the state that reads see has come.
type shardProgress interface {
	Applied() uint64
	AwaitApplied(ctx context.Context, index uint64) error
	Passed(m raft.Mark) bool
	Recovered() bool
	AwaitRecovered(ctx context.Context) error
	AwaitSwept(ctx context.Context, rev int64) error
}

// shardReader reads a shard's keys.
type shardReader interface {
	View() *mvcc.View
	Retain() (release func())
	// Between runs fn while the state does not change.
	Between(fn func())
	ResolvedOf(spans ...keys.Span) int64
	HeldFrom(spans ...keys.Span) int64
	AwaitSettled(ctx context.Context, ready func() bool) error
}

// shardLeases reads a shard's leases.
type shardLeases interface {
	Leases() []lease.Record
	LeaseRef(id int64) (lease.Ref, bool)
	Holders(id int64) []uint64
	EveryKey(id int64, ok func(key []byte) bool) bool
	AttachedAt(ctx context.Context, id, rev int64) ([][]byte, error)
}

// shardWatcher watches a shard's keys.
type shardWatcher interface {
	NewNotifyingGroup(notify func()) *mvcc.Group
	Resolved() int64
	Resolve(rev int64)
}

// localShard is a shard with a replica on this node.
type localShard struct {
	*shard.Data
	*mvcc.Store
	*raft.Replica
	calls  raft.Caller[Leader]
	shared *proofs
}

var _ dataShard = (*localShard)(nil)

func (r *Router) newLocalShard(d *shard.Data) *localShard {
	s := &localShard{Data: d, Store: d.Store(), Replica: d.Replica()}
	s.calls = raft.Caller[Leader]{Replica: s.Replica, Here: d, Timeout: r.timeout}
	if r.leaders != nil {
		s.calls.Elsewhere = func() (Leader, bool) {
			l := r.leaders.Leader(s.ShardID())
			return l, l != nil
		}
	}
	s.shared = newProofs(r, s)
	return s
}

func (s *localShard) caller() *raft.Caller[Leader] { return &s.calls }
func (s *localShard) proofs() *proofs              { return s.shared }

// AwaitSettled waits until ready holds, which it checks whenever key locks change.
func (s *localShard) AwaitSettled(ctx context.Context, ready func() bool) error {
	return s.Data.AwaitSettled(ctx, ready)
}

// Resolve takes a revision that the leader has closed.
func (s *localShard) Resolve(rev int64) { s.Data.Resolve(rev) }

// promiseHere is shard.PromiseEach, for those of the shards that have a replica on this node.
func promiseHere(ctx context.Context, rev int64, shards []dataShard, answer func(dataShard, error)) {
	of := make(map[*shard.Data]dataShard, len(shards))
	local := make([]*shard.Data, 0, len(shards))
	for _, d := range shards {
		if s, ok := d.(*localShard); ok {
			of[s.Data], local = d, append(local, s.Data)
		} else {
			answer(d, raft.ErrNotLeader)
		}
	}
	shard.PromiseEach(ctx, rev, local, func(d *shard.Data, _ uint64, err error) { answer(of[d], err) })
}
