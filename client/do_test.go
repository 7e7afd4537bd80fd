package client

import (
	"context"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/fence"
)

func dialOwned(t *testing.T, n *testNode) *Client {
	t.Helper()
	c, err := Dial(Config{Endpoints: []string{n.addr}, TTL: longTTL})
	check(t, err)
	t.Cleanup(func() { _ = c.Close(t.Context()) })
	return c
}

// awaitKeys waits until a queue has n keys, and returns the lease of the newest.
func awaitKeys(t *testing.T, c *Client, name string, n int) (lease clientv3.LeaseID) {
	t.Helper()
	eventually(t, "the keys of "+name, func() bool {
		keys, _, err := c.entries(t.Context(), name, true)
		for _, kv := range keys {
			lease = clientv3.LeaseID(kv.Lease)
		}
		return err == nil && len(keys) == n
	})
	return lease
}

func TestDoManagesItsSessions(t *testing.T) {
	t.Parallel()
	node, ctx := startCluster(t, 1)[0], t.Context()
	c := dialOwned(t, node)
	_, err := Dial(Config{})
	wantError(t, err, ErrOption)
	fail := func(context.Context, fence.Token) error { return io.EOF }
	wantError(t, c.Do(ctx, "a", fail, TTL(time.Millisecond)), ErrOption)
	check(t, c.Do(ctx, "a", func(ctx context.Context, _ fence.Token) error {
		wantError(t, c.TryDo(ctx, "a", fail), ErrNotAcquired)
		wantError(t, c.TryDo(ctx, "a", fail, Shared()), io.EOF)
		return nil
	}, Shared()))
	wantError(t, c.TryDo(ctx, "a", func(holding context.Context, _ fence.Token) error {
		_, err := c.Etcd().Delete(ctx, "a/", clientv3.WithPrefix())
		<-holding.Done()
		return err
	}), ErrTaken)

	// A waiter outlasts its session.
	g, err := c.Acquire(ctx, "a")
	check(t, err)
	result := make(chan error)
	go func() { result <- c.Do(ctx, "a", fail) }()
	lease := awaitKeys(t, c, "a", 2)
	c.mu.Lock()
	for s := range c.sessions {
		if s.id == lease {
			s.life.end(ErrExpired)
		}
	}
	c.mu.Unlock()
	check(t, g.Release(ctx))
	wantError(t, <-result, io.EOF)
	eventually(t, "only idle leases", func() bool {
		resp, err := c.Etcd().Leases(ctx)
		return err == nil && len(resp.Leases) == c.idle.count
	})

	g, err = c.Acquire(ctx, "a")
	check(t, err)
	check(t, c.Close(ctx))
	check(t, c.Close(ctx))
	wantError(t, g.Lost(), ErrClosed)
	wantError(t, dialOwned(t, node).TryDo(ctx, "a", fail), ErrNotAcquired)
	check(t, g.Release(ctx))
	wantError(t, c.Etcd().Ctx().Err(), context.Canceled)
	wantError(t, c.Do(ctx, "a", fail), ErrClosed)
	wantError(t, dialOwned(t, node).TryDo(ctx, "a", fail), io.EOF)
}

// The grant arrives after the session has expired, and the outage outlasts the cleanup in the background.
func TestTryDoDoesNotMeetItsOwnMinimum(t *testing.T) {
	t.Parallel()
	type callerKey struct{}
	failCleanup := func(ctx context.Context, method string, req, resp any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if ctx.Value(callerKey{}) == nil && (strings.HasSuffix(method, "/LeaseRevoke") || strings.HasSuffix(method, "/Range")) {
			return io.EOF
		}
		return invoke(ctx, method, req, resp, cc, opts...)
	}
	etcd := dial(t, clientv3.Config{DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(failCleanup)}}, startCluster(t, 1)...)
	c, expired := New(etcd.Client), make(chan struct{})
	expire := sync.OnceFunc(func() {
		close(expired)
		c.mu.Lock()
		defer c.mu.Unlock()
		for s := range c.sessions {
			s.life.end(ErrExpired)
		}
	})
	etcd.received.Store(new(func(_ context.Context, _ string, batch *latchkeyv1.ResultBatch) {
		for _, result := range batch.GetResults() {
			if result.GetAcquire().GetAcquired() {
				expire()
			}
		}
	}))
	ctx := context.WithValue(t.Context(), callerKey{}, true)
	check(t, c.TryDo(ctx, "a", func(context.Context, fence.Token) error { return nil }, HoldAtLeast(time.Hour)))
	select {
	case <-expired:
	default:
		t.Fatal("the test did not reach its precondition")
	}
}
