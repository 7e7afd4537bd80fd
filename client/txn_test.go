package client

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/format/clusterid"
)

func TestIdempotentTxnErrors(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 1)
	etcd := dial(t, clientv3.Config{}, nodes...)
	c := New(etcd.Client)
	read := func(txn clientv3.Txn) clientv3.Txn { return txn.Then(clientv3.OpGet("key")) }

	_, err := c.IdempotentTxn(t.Context(), func(txn clientv3.Txn) clientv3.Txn { return txn.Then(clientv3.OpPut("", "")) })
	if !errors.Is(err, rpctypes.ErrEmptyKey) {
		t.Errorf("an invalid transaction returned %v", err)
	}

	// A program may close the Client and keep its etcd client.
	check(t, c.Close(t.Context()))
	_, err = c.IdempotentTxn(t.Context(), read)
	check(t, err)

	nodes[0].proxy.SetCut(true)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var attempts atomic.Int64
	_, err = c.IdempotentTxn(ctx, func(txn clientv3.Txn) clientv3.Txn {
		if attempts.Add(1) == 4 {
			cancel()
		}
		return read(txn)
	})
	if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "Unavailable") {
		t.Errorf("an unreachable cluster returned %v", err)
	}

	_ = etcd.Close()
	<-c.conns.alive.Done()
	if _, err := c.IdempotentTxn(t.Context(), read); !errors.Is(err, ErrClosed) {
		t.Errorf("a closed etcd client returned %v", err)
	}
}

// A leader renews its term with such transactions, and must not lose it because an endpoint joins another cluster.
func TestIdempotentTxnOutlastsAConflict(t *testing.T) {
	t.Parallel()
	own, other := startCluster(t, 1), startCluster(t, 1)
	second := harness.NewLink(t, own[0].addr) // a client surveys only if it has several endpoints
	etcd := dial(t, clientv3.Config{Endpoints: []string{second.Addr}}, own...)
	c := New(etcd.Client)
	defer func() { check(t, c.Close(t.Context())) }()
	renew := func() {
		t.Helper()
		_, err := c.IdempotentTxn(t.Context(), func(txn clientv3.Txn) clientv3.Txn { return txn.Then(clientv3.OpPut("term", "")) })
		check(t, err)
	}
	renew()
	eventually(t, "a trusted cluster", func() bool { return c.conns.cluster.Pin(t.Context()) != t.Context() })

	etcd.SetEndpoints(own[0].addr, other[0].addr)
	eventually(t, "the conflict", func() bool {
		c.conns.cluster.Observe(errors.New(clusterid.Rejection)) // starts a survey
		return c.conns.cluster.Err() != nil
	})
	renew()
	stray, err := dial(t, clientv3.Config{}, other...).Get(t.Context(), "term")
	if err != nil || stray.Count != 0 {
		t.Errorf("the other cluster returned %v, %v", stray, err)
	}
}
