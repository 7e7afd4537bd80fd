package client

import (
	"errors"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestProclaimKeepsOtherHolders(t *testing.T) {
	t.Parallel()
	c, ctx := New(dial(t, clientv3.Config{}, startCluster(t, 1)...).Client), t.Context()
	first, second := open(t, c, longTTL, ""), open(t, c, longTTL, "")
	for name, mode := range map[string]Option{"shared": Shared(), "semaphore": Permits(1, 2)} {
		g, err := first.TryAcquire(ctx, name, mode)
		check(t, err)
		_, err = second.TryAcquire(ctx, name, mode)
		check(t, err)
		if err := g.Proclaim(ctx, "value"); !errors.Is(err, ErrOption) {
			t.Errorf("%s: got %v, want ErrOption", name, err)
		}
		holders, err := c.Holders(ctx, name)
		check(t, err)
		if len(holders) != 2 {
			t.Errorf("%s: got holders %v, want two", name, holders)
		}
	}
	// Released programs may publish a value under an exclusive lock.
	for name, opts := range map[string][]Option{"exclusive": nil, "all permits": {Permits(2, 2)}} {
		g, err := first.TryAcquire(ctx, name, opts...)
		check(t, err)
		check(t, g.Proclaim(ctx, "value"))
	}
}
