package client

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// remove deletes a key if it still has the given create revision, so a delayed duplicate does nothing.
func (c *Client) remove(ctx context.Context, key string, created int64) error {
	return c.removeBy(ctx, key, created, time.Time{})
}

// removeBy is like remove, but gives up at a deadline unless that is zero. The deadline takes effect once the first
// attempt has failed or is slow. A stream reports that within about eight seconds, so a prompt removal needs no timer.
func (c *Client) removeBy(ctx context.Context, key string, created int64, deadline time.Time) error {
	r := &request{c: c}
	var first *streamed
	if !c.wrapped() && ctx.Err() == nil {
		entry := &latchkeyv1.QueueEntry{Key: []byte(key), FencingToken: created}
		first = r.stream(ctx, &latchkeyv1.Call{Request: &latchkeyv1.Call_Remove{Remove: entry}}, streamUse{key: key})
	}
	slow := first != nil && !first.Await(ctx)
	if first != nil && !slow && first.succeeded() {
		return nil
	}
	if !deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline)
		defer cancel()
	}
	if slow && first.awaitFallback(ctx) && first.succeeded() {
		return nil
	}
	kv := r.kv()
	_, err := hedge.Within(ctx, hedge.Limits{Latency: &c.conns.latency}, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return kv.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(key), "=", created)).Then(clientv3.OpDelete(key)).Commit()
	})
	if err == nil {
		first.overtaken()
	}
	return err
}
