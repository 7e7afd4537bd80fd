package api

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/mvcc"
)

// outage lists the shards without a leader. It only chooses the budget of a call, so it may be stale.
type outage struct {
	routes Routes
	system bool
	shards []uint64
}

// checkLeaders refreshes the list of shards without a leader.
func (l *limiter) checkLeaders() {
	o := &outage{routes: l.config.Router, system: l.config.Cluster.Leader() == 0, shards: l.config.Router.Leaderless()}
	if !o.system && len(o.shards) == 0 {
		o = nil
	}
	l.outage.Store(o)
}

// lacksLeader reports whether a request names a key or a lease of a shard without a leader, or needs the system
// shard while that has none.
func (l *limiter) lacksLeader(req any) bool {
	o := l.outage.Load()
	return o != nil && (o.system && needsSystem(req) || len(o.shards) > 0 && (o.hasKeyOf(req) || o.hasLeaseOf(req)))
}

func needsSystem(req any) bool {
	switch r := req.(type) {
	case *pb.RangeRequest:
		return !r.GetSerializable()
	case *pb.StatusRequest, *latchkeyv1.RenewRequest, *latchkeyv1.RenewSessionRequest:
		return false
	}
	return true
}

func (o *outage) hasKeyOf(req any) bool {
	switch r := req.(type) {
	case *pb.TxnRequest:
		return !mvcc.EachSpan(r, func(s keys.Span, _ bool) bool { return s.Empty() || !o.hasRange(s.Start, s.RangeEnd()) })
	case *pb.RangeRequest:
		return o.hasRange(r.GetKey(), r.GetRangeEnd())
	case *pb.DeleteRangeRequest:
		return o.hasRange(r.GetKey(), r.GetRangeEnd())
	case *latchkeyv1.AcquireRequest:
		return o.hasLock(r.GetLockKey()) || slices.ContainsFunc(r.GetKeys(), o.hasLock)
	case *latchkeyv1.ListRequest:
		return o.hasPrefix(r.GetPrefix())
	case interface{ GetKey() []byte }:
		return o.hasRange(r.GetKey(), nil)
	case interface{ GetLockKey() string }:
		return o.hasLock(r.GetLockKey())
	case interface{ GetName() []byte }:
		return o.hasLock(string(r.GetName()))
	case interface {
		GetLeader() *v3electionpb.LeaderKey
	}:
		return o.hasRange(r.GetLeader().GetKey(), nil)
	}
	return false
}

func (o *outage) hasLeaseOf(req any) (has bool) {
	switch r := req.(type) {
	case *pb.LeaseLeasesRequest:
		return true
	case *pb.TxnRequest:
		mvcc.EachPut(r, func(put *pb.PutRequest) { has = has || o.hasLease(put.GetLease()) })
	case interface{ GetID() int64 }:
		return o.hasLease(r.GetID())
	case interface{ GetLease() int64 }:
		return o.hasLease(r.GetLease())
	case interface{ GetSessionId() int64 }:
		return o.hasLease(r.GetSessionId())
	}
	return has
}

func (o *outage) has(shard uint64) bool { return slices.Contains(o.shards, shard) }

func (o *outage) hasLease(id int64) bool { return id != 0 && o.has(o.routes.ShardOfLease(id)) }

func (o *outage) hasLock(name string) bool { return name != "" && o.hasPrefix(name+"/") }

func (o *outage) hasPrefix(prefix string) bool {
	s := keys.Span{Start: []byte(prefix), End: keys.PrefixEnd([]byte(prefix))}
	return o.hasRange(s.Start, s.RangeEnd())
}

func (o *outage) hasRange(key, end []byte) bool {
	return !keys.FromRange(key, end).Empty() && slices.ContainsFunc(o.routes.ShardsOfRange(key, end), o.has)
}
