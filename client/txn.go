package client

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// IdempotentTxn commits an etcd transaction with the client's failover, for a lock or an election that keeps its own keys.
// It retries until it has a response or a permanent error, or ctx ends. The attempts become more frequent as the deadline
// of ctx approaches. Like Etcd, it works until the etcd client is closed.
//
// build adds the comparisons and operations to each attempt, and may be called concurrently. Any attempt may be applied,
// even after the call has returned. So guard each write with a comparison of revisions, and expect that comparison to
// fail because an earlier attempt has succeeded.
func (c *Client) IdempotentTxn(ctx context.Context, build func(clientv3.Txn) clientv3.Txn) (*clientv3.TxnResponse, error) {
	ctx, cancel := bounded(ctx, c.conns.alive)
	defer cancel()
	r, began, checked := &request{c: c}, time.Now(), c.conns.cluster.Checked()
	var pace func() time.Duration
	if deadline, ok := ctx.Deadline(); ok {
		timeout := time.Until(deadline)
		pace = func() time.Duration { return max(time.Until(deadline)/3, timeout/10, retryPause) }
		r.urgentFrom = deadline.Add(-timeout / 2)
	}
	var failure atomic.Pointer[error]
	resp, err := hedge.Paced(ctx, &c.conns.pacer, pace, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		resp, err := build(r.kv().Txn(ctx)).Commit()
		if err != nil && ctx.Err() == nil {
			failure.Store(&err)
		}
		return resp, err
	})
	switch last := failure.Load(); {
	case err == nil:
		c.conns.reached.Store(true) // the transaction may have gone through a wrapper
		if !checked {
			if err := c.conns.cluster.Admit(ctx, "", time.Since(began)); err != nil {
				return nil, err
			}
		}
		return resp, nil
	case ctx.Err() == nil:
		return nil, err
	case last == nil:
		return nil, context.Cause(ctx)
	default:
		return nil, fmt.Errorf("%w (last failure: %w)", context.Cause(ctx), *last)
	}
}
