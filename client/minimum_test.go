package client

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

func minuteContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// startKeeping starts a node, and waits until its cluster version allows minimums.
func startKeeping(t *testing.T) *testNode {
	t.Helper()
	node := startCluster(t, 1)[0]
	locks := latchkeyv1.NewLocksClient(dial(t, clientv3.Config{}, node).ActiveConnection())
	eventually(t, "the cluster version", func() bool {
		_, err := locks.Acquire(t.Context(), &latchkeyv1.AcquireRequest{LockKey: "probe", ClientId: "probe", LeaseTimeMs: 60_000, HoldAtLeastMs: 1})
		return err == nil
	})
	return node
}

func TestServerKeepsTheMinimum(t *testing.T) {
	t.Parallel()
	c, ctx := dialOwned(t, startKeeping(t)), minuteContext(t)
	s, minimum := open(t, c, longTTL, ""), HoldAtLeast(time.Hour+1)
	g, err := c.Acquire(ctx, "a", minimum)
	check(t, err)
	if leader, err := c.Leader(ctx, "a"); leader.Key != g.Key() {
		t.Errorf("the leader is %v: %v", leader, err)
	}
	check(t, g.Release(ctx))
	group, err := s.AcquireAll(ctx, []string{"b", "x"}, minimum)
	check(t, err)
	check(t, group.Release(ctx))
	_, err = s.Acquire(ctx, "c", minimum)
	check(t, err)
	check(t, s.Close(ctx))
	plain := New(c.etcd)
	plain.plain.Store(true)
	for _, name := range []string{"a", "b", "c", "x"} {
		_, err = plain.TryAcquire(ctx, name)
		wantError(t, err, ErrNotAcquired)
		_, err = c.Leader(ctx, name)
		wantError(t, err, ErrNoLeader)
	}

	// A hold key takes no second permit.
	for _, user := range []*Client{c, c, plain} {
		_, err = user.TryAcquire(ctx, "s", Permits(1, 3), minimum)
		check(t, err)
	}
	if holders, err := c.Holders(ctx, "s"); len(holders) != 3 {
		t.Errorf("the holders are %v: %v", holders, err)
	}
}

func TestFailedAcquireLeavesNoMinimum(t *testing.T) {
	t.Parallel()
	c, ctx := dialOwned(t, startKeeping(t)), minuteContext(t)
	s := open(t, c, longTTL, "")
	_, err := c.Acquire(ctx, "b")
	check(t, err)
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	result := make(chan error, 1)
	go func() { _, err := s.AcquireAll(waiting, []string{"a", "b"}, HoldAtLeast(time.Hour)); result <- err }()
	awaitKeys(t, c, "b", 3)
	cancel()
	wantError(t, <-result, context.Canceled)
	awaitKeys(t, c, "a", 0)
	awaitKeys(t, c, "b", 1)

	_, err = s.TryAcquireAll(ctx, []string{"a2", "b"}, HoldAtLeast(time.Hour))
	wantError(t, err, ErrNotAcquired)
	if keys, _, err := c.entries(ctx, "a2", true); err != nil || len(keys) > 0 {
		t.Errorf("the queue has %v: %v", keys, err)
	}
}

func TestMinimumUnderFaults(t *testing.T) {
	t.Parallel()
	node, ctx := startKeeping(t), minuteContext(t)
	other := dialOwned(t, node)
	var frozen, taken atomic.Bool
	s := open(t, New(dial(t, onAcquire(func(ctx context.Context, r *latchkeyv1.AcquireRequest, send func() error) error {
		switch {
		case r.LockKey == "rejected" && (r.HoldAtLeastMs > 0 || r.DeferMinimum):
			return status.Error(codes.InvalidArgument, "latchkey: hold_at_least_ms is not supported by every node")
		case r.LockKey == "taken" && !r.DeferMinimum && !taken.Swap(true):
			_, _ = other.etcd.Delete(ctx, "taken/", clientv3.WithPrefix())
		case r.LockKey == "frozen" && !frozen.Swap(true):
			defer func() { <-ctx.Done() }()
		}
		return send()
	}), node).Client), longTTL, "")

	began := time.Now()
	group, err := s.AcquireAll(ctx, []string{"a", "rejected"}, HoldAtLeast(time.Second))
	check(t, err)
	if check(t, group.Release(ctx)); time.Since(began) < time.Second {
		t.Error("nobody kept the minimum")
	}

	_, err = s.AcquireAll(ctx, []string{"b", "taken"}, HoldAtLeast(time.Hour))
	wantError(t, err, ErrTaken)
	awaitKeys(t, other, "taken", 0)
	awaitKeys(t, other, "b", 0)

	_, err = s.Acquire(ctx, "frozen", HoldAtLeast(time.Hour))
	check(t, err)
}

func TestCancelledAcquireLiftsItsMinimum(t *testing.T) {
	t.Parallel()
	node := startKeeping(t)
	for _, name := range []string{"session", "single", "closed"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithCancel(minuteContext(t))
			defer cancel()
			c := New(dial(t, onAcquire(func(call context.Context, _ *latchkeyv1.AcquireRequest, send func() error) error {
				defer func() { cancel(); <-call.Done() }()
				return send()
			}), node).Client)
			s := open(t, c, longTTL, "")
			acquire, waiting := s.Acquire, ctx
			switch name {
			case "single":
				acquire = c.Acquire
			case "closed":
				waiting = t.Context()
				context.AfterFunc(ctx, func() { _ = s.Close(t.Context()) })
			}
			if _, err := acquire(waiting, name, HoldAtLeast(time.Hour)); err == nil {
				t.Fatal("the acquire succeeded")
			}
			awaitKeys(t, c, name, 0)
		})
	}
}

func TestOnlyADeliveredMinimumStays(t *testing.T) {
	t.Parallel()
	node, ctx := startKeeping(t), minuteContext(t)
	var delayed atomic.Bool
	resume, duplicate := make(chan struct{}), make(chan error, 1)
	c := New(dial(t, onAcquire(func(_ context.Context, _ *latchkeyv1.AcquireRequest, send func() error) (err error) {
		if !delayed.Swap(true) {
			<-resume
			defer func() { duplicate <- err }()
		}
		return send()
	}), node).Client)
	s := open(t, c, longTTL, "")
	g, err := s.TryAcquire(ctx, "s", Permits(1, 2), HoldAtLeast(time.Hour))
	check(t, err)
	g.end(ErrReleased)
	g.free(true) // leaves the entry to the sweeper
	awaitKeys(t, c, "s", 1)
	close(resume)
	check(t, <-duplicate)
	awaitKeys(t, c, "s", 1)

	// The hold key outlasts its slot, and Close finds it on behalf of a later waiter.
	eventually(t, "no slot", func() bool { s.mu.Lock(); defer s.mu.Unlock(); return len(s.slots) == 0 })
	go func() { _, _ = s.Acquire(ctx, "s", Permits(2, 2), HoldAtLeast(time.Hour)) }()
	awaitKeys(t, c, "s", 3)
	check(t, s.Close(ctx))
	if keys, _, err := c.entries(ctx, "s", true); len(keys) != 1 || keys[0].CreateRevision != g.token {
		t.Errorf("the queue has %v: %v", keys, err)
	}
}
