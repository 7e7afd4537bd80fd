package api

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/codes"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// staleNode is a node that has not applied a disarm or a compaction, until it runs a barrier.
type staleNode struct {
	*node

	// stale is the alarm that the cluster has disarmed, and swept the bytes that it has freed.
	stale               atomic.Int32
	physicallyCompacted atomic.Int64
	// partitioned makes barriers time out.
	partitioned atomic.Bool
	barriers    atomic.Int64
}

func startStale(t *testing.T, quota int64) (*running, *staleNode) {
	t.Helper()
	l := new(staleNode)
	return start(t, func(c *setup) {
		l.node = c.node
		c.Cluster, c.Alarms, c.Storage, c.QuotaBytes = l, l, l, quota
	}), l
}

func (l *staleNode) Alarms() []*pb.AlarmMember {
	if kind := pb.AlarmType(l.stale.Load()); kind != pb.AlarmType_NONE {
		return append(l.node.Alarms(), &pb.AlarmMember{MemberID: 5, Alarm: kind})
	}
	return l.node.Alarms()
}

func (l *staleNode) DBSize() int64 { return l.node.DBSize() + l.physicallyCompacted.Load() }

func (l *staleNode) ConfirmAlarms(context.Context) error {
	l.barriers.Add(1)
	if l.partitioned.Load() {
		return raft.ErrTimeout
	}
	l.stale.Store(0)
	return nil
}

func (l *staleNode) ConfirmSize(context.Context) error {
	l.barriers.Add(1)
	l.physicallyCompacted.Store(0)
	return nil
}

func failure[Response any](_ Response, err error) error { return err }

// A write is not refused for an alarm that was disarmed before it was sent.
func TestDisarmedAlarmRefusesNothing(t *testing.T) {
	ctx, key := t.Context(), []byte("k")
	writes := map[string]func(*running) error{
		"Put":    func(r *running) error { return failure(r.kv.Put(ctx, &pb.PutRequest{Key: key})) },
		"Txn":    func(r *running) error { return failure(r.kv.Txn(ctx, &pb.TxnRequest{Success: ops(opPut("k"))})) },
		"Delete": func(r *running) error { return failure(r.kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})) },
		"Compact": func(r *running) error {
			return failure(r.kv.Compact(ctx, &pb.CompactionRequest{Revision: 1}))
		},
		"Grant":  func(r *running) error { return failure(r.lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 9})) },
		"Revoke": func(r *running) error { return failure(r.lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: 1})) },
		"Lock":   func(r *running) error { return failure(r.lock.Lock(ctx, &v3lockpb.LockRequest{Name: key, Lease: 1})) },
		"Campaign": func(r *running) error {
			return failure(r.election.Campaign(ctx, &v3electionpb.CampaignRequest{Name: key, Lease: 1}))
		},
		"Acquire": func(r *running) error {
			return failure(latchkeyv1.NewLocksClient(r.conn).Acquire(ctx, &latchkeyv1.AcquireRequest{LockKey: "k", ClientId: "c", LeaseTimeMs: 9000}))
		},
	}
	for _, kind := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
		for name, write := range writes {
			t.Run(kind.String()+"/"+name, func(t *testing.T) {
				r, l := startStale(t, 0)
				check(t, failure(r.lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: 1, TTL: 9})))
				l.stale.Store(int32(kind))
				check(t, write(r))
				// Neither the grant above nor a write that the alarm permits needs a barrier.
				want := int64(1)
				if kind == pb.AlarmType_NOSPACE && slices.Contains([]string{"Delete", "Compact", "Revoke"}, name) {
					want = 0
				}
				if got := l.barriers.Load(); got != want {
					t.Errorf("%d barriers, want %d", got, want)
				}
			})
		}
	}
}

// A node that cannot confirm an alarm sends the client to another node.
func TestAlarmWithoutAQuorum(t *testing.T) {
	r, l := startStale(t, 0)
	l.stale.Store(int32(pb.AlarmType_NOSPACE))
	l.partitioned.Store(true)
	_, err := r.kv.Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
	wantStatus(t, err, codes.Unavailable, "etcdserver: request timed out")
	if r.calls.Load() != 0 {
		t.Error("the write reached the store")
	}
}

func TestQuotaAtAStaleNode(t *testing.T) {
	const quota, text = 1000, "etcdserver: mvcc: database space exceeded"
	r, l := startStale(t, quota)
	lag := func() {
		l.stale.Store(int32(pb.AlarmType_NOSPACE))
		l.physicallyCompacted.Store(quota)
	}
	put := func(bytes int) error {
		return failure(r.kv.Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, bytes)}))
	}
	lag()
	check(t, put(1))
	if alarms := l.Alarms(); len(alarms) != 0 {
		t.Errorf("space that a compaction has freed raised %v", alarms)
	}

	lag()
	wantStatus(t, put(quota), codes.ResourceExhausted, text)
	diff(t, []*pb.AlarmMember{{MemberID: testMember, Alarm: pb.AlarmType_NOSPACE}}, l.Alarms())

	// As in etcd, a full store is reported without a quorum too.
	l.partitioned.Store(true)
	wantStatus(t, put(quota), codes.ResourceExhausted, text)
}
