package router

import (
	"context"
	"math"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
)

// localShard is a shard with a replica on this node.
type localShard struct {
	*shard.Data
	*mvcc.Store
	*raft.Replica
	r      *Router
	calls  raft.Caller[leader.Leader]
	shared *barriers
	gap    gap
	// scans limits the writes with large scans.
	scans *budget.Budget
	// slowBarriers and slowRenewals are active after this shard was too slow for the lease permission check of grouped writes
	// or renewals. Meanwhile such calls run singly.
	slowBarriers, slowRenewals cooldown
	// caughtUp is set once AwaitCaughtUp has seen this replica catch up with its leader.
	caughtUp atomic.Bool
	// seen is the highest log index that other nodes' replicas have shown to this node.
	seen *atomic.Int64
	// refreshing is set while a request of KeepResolved is in flight.
	refreshing atomic.Bool
	// dispatched is a revision up to which the store has notified its live watchers of all events and key locks.
	dispatched atomic.Int64
	// wanted is the highest revision that a watcher has asked to close.
	wanted atomic.Int64
}

var _ dataShard = (*localShard)(nil)

func (r *Router) newLocalShard(d *shard.Data, seen *atomic.Int64) *localShard {
	s := &localShard{Data: d, Store: d.Store(), Replica: d.Replica(), r: r, seen: seen}
	s.calls = raft.Caller[leader.Leader]{Replica: s.Replica, Here: d, Timeout: r.timeout}
	if r.leaders != nil {
		s.calls.Elsewhere = func() (leader.Leader, bool) {
			l := r.leaders.Leader(s.ShardID())
			return l, l != nil
		}
	}
	s.scans = budget.New(budget.Config{Limit: scanningWrites, Queue: math.MaxInt}) // the node's limit on calls bounds the queue
	s.shared = newBarriers(r, s)
	return s
}

func (s *localShard) replica() *localShard { return s }

func (s *localShard) remote() *remoteShard { return nil }

func (s *localShard) reached() int64 { return s.Rev() }

func (s *localShard) size() int64 { return s.Size() + s.LeaseSize() }

func (s *localShard) sizes() (retained, current int64) {
	leases := s.LeaseSize()
	v := s.View()
	defer v.Close()
	return v.Size() + leases, v.LiveSize() + leases
}

func (s *localShard) led() bool { return s.Leader().ReplicaID != 0 }

func (s *localShard) leaderNode() uint64 {
	if s.r.leaders == nil {
		return 0
	}
	return s.r.leaders.At(s.ShardID())
}

func (s *localShard) knownLeader() (l leader.Leader, over context.Context, ok bool) {
	known, over := s.LeaderUntil()
	l, ok = s.calls.Leader()
	return l, over, ok && known.ReplicaID != 0
}

func (s *localShard) call(ctx context.Context, fn func(context.Context, leader.Leader) error) error {
	return s.calls.Call(ctx, fn)
}

func (s *localShard) write(ctx context.Context, l leader.Leader, commands []shard.Command, mode shard.WaitMode) []raft.Outcome {
	return l.Write(ctx, commands, mode)
}

func (s *localShard) batchable(request proto.Message) bool { return s.Batchable(request) }

func (s *localShard) upTo(ctx context.Context, fn func(context.Context, leader.Leader) (uint64, error)) error {
	if err := s.calls.UpTo(ctx, fn); err != nil {
		return err
	}
	if s.Frozen() {
		return shard.ErrFrozen
	}
	return nil
}

func (s *localShard) barriers() *barriers { return s.shared }

// Resolve raises the resolved revision to one that the leader has closed for all keys.
func (s *localShard) Resolve(rev int64) { s.Data.Resolve(rev) }

// recovered waits until the state is at least as new as any that this node served before it restarted.
func (s *localShard) recovered(ctx context.Context) error {
	if err := s.awaitFloor(ctx); err != nil || s.Recovered() {
		return err
	}
	ctx, cancel := s.r.bounded(ctx)
	defer cancel()
	return s.AwaitRecovered(ctx)
}

// viewAt opens a view of spans at the closed revision rev. It first waits for the key locks of transactions that may
// commit at or below rev; a transaction that locks keys after the closing commits above rev. With newest set, the view
// advances to the replica's latest revision as far as key locks allow, which is safe because revisions apply in order.
func (s *localShard) viewAt(ctx context.Context, spans []keys.Span, rev int64, newest bool) (shardView, error) {
	v := s.View()
	for ; v.HeldFrom(spans...) < rev; v = s.View() {
		v.Close()
		if err := s.Data.AwaitKeyLocks(ctx, func() bool { return s.HeldFrom(spans...) >= rev }); err != nil {
			return nil, err
		}
	}
	at := rev
	if newest {
		at = max(rev, min(v.Rev(), v.HeldFrom(spans...)))
	}
	if v.At(at) != nil {
		v.Close()
		return nil, errMoved
	}
	return v, nil
}

func (s *localShard) newestView() shardView { return s.View() }

func (s *localShard) rangeStale(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	if err := s.awaitFloor(ctx); err != nil {
		return nil, err
	}
	v := s.View()
	defer v.Close()
	return v.Range(ctx, req)
}

func (s *localShard) changesAbove(ctx context.Context, rev int64, n int) (changes []int64, err error) {
	v := s.View()
	defer v.Close()
	err = v.ChangesBack(ctx, func(change int64) bool {
		if len(changes) == n || change <= rev {
			return false
		}
		changes = append(changes, change)
		return true
	})
	return changes, err
}

func (s *localShard) allLeases(ctx context.Context) ([]lease.Record, error) {
	if err := s.awaitFloor(ctx); err != nil {
		return nil, err
	}
	if err := s.chargeLeases(ctx); err != nil {
		return nil, err
	}
	return s.Leases(), nil
}

func (s *localShard) ownedLease(ctx context.Context, id int64, scope *shard.Scope) (ownedLease, error) {
	if err := s.awaitFloor(ctx); err != nil {
		return ownedLease{}, err
	}
	var pending []uint64
	if scope != nil {
		pending = s.PendingRegistrations(id)
	}
	ref, exists := s.LeaseRef(id)
	return ownedLease{ref, exists, append(pending, s.RegisteredShards(id)...)}, nil
}

func (s *localShard) everyKey(ctx context.Context, id int64, except keys.Set, check func(key []byte) error) (err error) {
	if err := s.awaitFloor(ctx); err != nil {
		return err
	}
	passes := func(key []byte) bool {
		err = check(key)
		return err == nil
	}
	if id != 0 {
		s.EveryKeyExcept(id, except, passes)
		return err
	}
	v := s.View()
	defer v.Close()
	v.EachLease(func(_ int64, key []byte) bool { return passes(key) })
	return err
}

func (s *localShard) newWatchers(notify func()) shardWatchers { return s.NewNotifyingGroup(notify) }

func (s *localShard) present() int64 { return s.Resolved() }

func (s *localShard) want(rev int64) {
	raiseTo(&s.wanted, rev)
	s.r.revisionCloser.want(s, rev)
}
