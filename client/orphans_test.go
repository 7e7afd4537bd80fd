package client

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// A frozen node can execute an attempt at any time after its client has hung up.
func TestSessionDeletesVeryLateEntry(t *testing.T) {
	t.Parallel()
	node := startCluster(t, 1)[0]
	direct := dial(t, clientv3.Config{}, node).Client
	holder, err := open(t, New(direct), longTTL, "").Acquire(t.Context(), "a")
	check(t, err)
	var delayed atomic.Pointer[latchkeyv1.AcquireRequest]
	waiting, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	c := New(dial(t, onAcquire(func(_ context.Context, r *latchkeyv1.AcquireRequest, _ func() error) error {
		delayed.Store(r)
		giveUp()
		return rpctypes.ErrGRPCTimeout
	}), node).Client)
	c.auditInterval = 100 * time.Millisecond
	s := open(t, c, longTTL, "")
	if _, err := s.Acquire(waiting, "a"); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	eventually(t, "the sweeper to stop", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		if sl := s.slots["a"]; sl != nil {
			sl.doubtUntil = 0
			sl.wakeLocked()
		}
		return len(s.slots) == 0
	})
	// Another user of the lease has a key of the same form.
	shared, err := concurrency.NewSession(direct, concurrency.WithLease(s.ID()))
	check(t, err)
	defer shared.Orphan()
	mutex := concurrency.NewMutex(shared, "b")
	check(t, mutex.Lock(t.Context()))

	locks, gone := latchkeyv1.NewLocksClient(direct.ActiveConnection()), func() bool { return entryOf(t, s) == nil }
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	events := direct.Watch(ctx, "a/", clientv3.WithPrefix(), clientv3.WithRev(int64(holder.Token())+1))
	late, hangUp := context.WithCancel(ctx)
	go locks.Acquire(late, delayed.Load())
	created := len((<-events).Events) > 0
	hangUp()
	if !created {
		t.Fatal("the late attempt created no entry")
	}
	eventually(t, "the deletion of a parked entry", gone)

	check(t, holder.Release(ctx))
	_, _ = locks.Acquire(ctx, delayed.Load()) // fails if the deletion is faster
	eventually(t, "the deletion of a granted entry", gone)
	if kv, err := c.get(t.Context(), mutex.Key()); kv == nil {
		t.Errorf("the mutex's key is gone: %v", err)
	}
}

func TestDeniedReleaseCompletesWhenThePermissionReturns(t *testing.T) {
	t.Parallel()
	node, admin := startGuarded(t)
	ctx := t.Context()
	must := func(_ any, err error) { t.Helper(); check(t, err) }
	c := New(dial(t, clientv3.Config{Username: "u", Password: "u"}, node).Client)
	c.auditInterval = 100 * time.Millisecond
	s := open(t, c, longTTL, "")
	g, err := s.Acquire(ctx, "a")
	check(t, err)
	must(admin.UserRevokeRole(ctx, "u", "u"))
	wantError(t, g.Release(ctx), rpctypes.ErrPermissionDenied)
	eventually(t, "the sweeper to stop", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.slots) == 0
	})
	must(admin.UserGrantRole(ctx, "u", "u"))
	eventually(t, "the deletion of the entry", func() bool { return entryOf(t, s) == nil })
}
