package client

import (
	"context"
	"io"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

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
	eventually(t, "no lease", func() bool {
		resp, err := c.Etcd().Leases(ctx)
		return err == nil && len(resp.Leases) == 0
	})

	g, err = c.Acquire(ctx, "a")
	check(t, err)
	check(t, c.Close(ctx))
	check(t, c.Close(ctx))
	wantError(t, g.Lost(), ErrClosed)
	wantError(t, c.Etcd().Ctx().Err(), context.Canceled)
	wantError(t, c.Do(ctx, "a", fail), ErrClosed)
	wantError(t, dialOwned(t, node).TryDo(ctx, "a", fail), io.EOF)
}
