package api

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// scopeRecorder keeps the scopes of the latest reads.
type scopeRecorder struct {
	keyspace.Store
	queue, entry atomic.Pointer[shard.Scope]
}

func (s *scopeRecorder) Read(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	if q.Consistency == router.InShard && q.Filter == router.Queue {
		s.queue.Store(q.Scope)
	} else if q.Consistency == router.InShard {
		s.entry.Store(q.Scope)
	}
	return s.Store.Read(ctx, q)
}

var lockRequest = &latchkeyv1.AcquireRequest{LockKey: "l", ClientId: "c", LeaseTimeMs: 60000}

func TestScopeOfARenewalReachesTheStore(t *testing.T) {
	s := new(scopeRecorder)
	locks := latchkeyv1.NewLocksClient(start(t, func(c *setup) { s.Store, c.Store = c.Store, s }).conn)
	held, err := locks.Acquire(t.Context(), lockRequest)
	check(t, err)
	if s.entry.Load() != nil || s.queue.Load() != nil {
		t.Error("an acquire has read with a scope")
	}
	renewed, err := locks.Renew(t.Context(), &latchkeyv1.RenewRequest{LockKey: "l", ClientId: "c", FencingToken: held.Grants[0].FencingToken})
	check(t, err)
	if entry := s.entry.Load(); s.queue.Load() == nil || entry == nil || entry.Lease != renewed.SessionId || len(entry.Key) == 0 {
		t.Errorf("the queue was read with the scope %+v, and the entry with %+v", s.queue.Load(), entry)
	}
}

// The test's store has no lock commands, so each call also takes the steps that grant a lease or rewrite the entry.
func TestHoldersWriteBeyondTheQuota(t *testing.T) {
	r, ctx := start(t, nil), t.Context()
	locks := latchkeyv1.NewLocksClient(r.conn)
	var token int64
	for range 2 {
		held, err := locks.Acquire(ctx, lockRequest)
		check(t, err)
		token = held.Grants[0].FencingToken
	}
	_, err := r.RaiseAlarm(ctx, testMember, pb.AlarmType_NOSPACE)
	check(t, err)
	if _, err := locks.Acquire(ctx, lockRequest); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("a further hold: %v", err)
	}
	_, err = locks.Renew(ctx, &latchkeyv1.RenewRequest{LockKey: "l", ClientId: "c", FencingToken: token, ExtendTimeMs: 90000})
	check(t, err)
	left, err := locks.Release(ctx, &latchkeyv1.ReleaseRequest{LockKey: "l", ClientId: "c", FencingToken: token})
	if err != nil || left.Holds != 1 {
		t.Errorf("the release of one hold: %v, %v", left, err)
	}
	_, err = locks.ForceRelease(ctx, &latchkeyv1.ForceReleaseRequest{LockKey: "l", FencingToken: token, Reason: "stuck"})
	check(t, err)
}

// withoutShardQuorum serves ordinary reads, as a quiet shard can without its quorum.
type withoutShardQuorum struct{ keyspace.Store }

func (s withoutShardQuorum) Read(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	if q.Consistency != router.InShard {
		return s.Store.Read(ctx, q)
	}
	return nil, context.DeadlineExceeded
}

func TestHealthNeedsTheShardsQuorum(t *testing.T) {
	r := start(t, func(c *setup) { c.Store = withoutShardQuorum{c.Store} })
	wantHTTP(t, r, "/health", 503, `{"health":"false","reason":"RANGE ERROR:context deadline exceeded"}`+"\n")
}

func TestAcquireReturnsNoTokenFromBeforeARestore(t *testing.T) {
	const floor = 1000
	restored, rolledBack := new(system.State), new(system.State)
	restored.Cluster.FirstRevision, rolledBack.Cluster.Rollback.Revision = floor, floor
	for name, run := range map[string]struct {
		state           *system.State
		migrated, valid bool
	}{
		"restore":                    {state: restored},
		"rollback":                   {state: rolledBack},
		"migration":                  {state: restored, migrated: true, valid: true},
		"rollback after a migration": {state: rolledBack, migrated: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := start(t, func(c *setup) { c.Migrated = run.migrated })
			locks := latchkeyv1.NewLocksClient(r.conn)
			session, err := locks.OpenSession(t.Context(), &latchkeyv1.OpenSessionRequest{TtlMs: 60_000})
			check(t, err)
			request := &latchkeyv1.AcquireRequest{LockKey: "l", SessionId: session.GetSessionId(), RequestId: "r"}
			_, err = locks.Acquire(t.Context(), request)
			check(t, err)

			r.restored.Store(run.state)
			_, err = locks.Acquire(t.Context(), request)
			if run.valid {
				check(t, err)
				return
			}
			wantStatus(t, err, codes.FailedPrecondition,
				"latchkey: the session's queue entry predates a restore; release the lock or close the session, and retry")
		})
	}
}

// fullLeases has no disk space.
type fullLeases struct{ keyspace.Leases }

func (fullLeases) LeaseOutOfSpace(int64) bool { return true }

func TestFullDiskGrantsNoLease(t *testing.T) {
	r := start(t, func(c *setup) { c.Leases = fullLeases{c.Leases} })
	_, err := r.lease.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 60})
	wantStatus(t, err, codes.ResourceExhausted, "etcdserver: mvcc: database space exceeded")
	wantHTTP(t, r, "/health", http.StatusServiceUnavailable, `{"health":"false","reason":"ALARM NOSPACE"}`+"\n")
}
