package client

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// A watch on a frozen node stays silent, so holders and waiters without a lock stream also poll. Each polls once per
// pollInterval, or less often if the client as a whole would poll more than once per pollSpacing.
const (
	pollInterval = time.Second
	pollSpacing  = 5 * time.Millisecond
)

// read is a hedged, linearizable range request.
func (c *Client) read(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	kv := c.kv()
	return hedge.Within(ctx, c.hedges, func(ctx context.Context) (*clientv3.GetResponse, error) { return kv.Get(ctx, key, opts...) })
}

// get returns a key, or nil if it does not exist.
func (c *Client) get(ctx context.Context, key string) (kv *mvccpb.KeyValue, err error) {
	resp, err := c.read(ctx, key)
	if err != nil {
		return nil, err
	}
	if len(resp.Kvs) > 0 {
		kv = resp.Kvs[0]
	}
	return kv, nil
}

// remove deletes a key if it still has the given create revision, so a delayed duplicate does nothing.
func (c *Client) remove(ctx context.Context, key string, created int64) error {
	r := &request{c: c}
	var first *streamed
	if !c.wrapped() && ctx.Err() == nil {
		entry := &latchkeyv1.QueueEntry{Key: []byte(key), FencingToken: created}
		first = r.stream(ctx, &latchkeyv1.Call{Request: &latchkeyv1.Call_Remove{Remove: entry}}, streamUse{key: key})
	}
	if first != nil && first.awaitOrFallBack(ctx) {
		if _, err := first.result(); err == nil {
			return nil
		}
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

// awaitPoll waits until the caller's next poll is due.
func (c *Client) awaitPoll(ctx context.Context) error {
	pollers := c.pollers.Add(1)
	defer c.pollers.Add(-1)
	return sleep(ctx, max(pollInterval, time.Duration(pollers)*pollSpacing))
}

// pollDeleted returns nil when one of the keys has been deleted, or an error when ctx ends.
func (c *Client) pollDeleted(ctx context.Context, keys ...*mvccpb.KeyValue) error {
	for {
		if err := c.awaitPoll(ctx); err != nil {
			return err
		}
		for _, was := range keys {
			if kv, err := c.get(ctx, string(was.Key)); err == nil && kv.GetCreateRevision() != was.CreateRevision {
				return nil
			}
		}
	}
}

// onDelete is like onEvent for deletions only.
func (c *Client) onDelete(ctx context.Context, key string, rev int64, deleted func(), opts ...clientv3.OpOption) {
	c.onEvent(ctx, key, rev, deleted, append(opts, clientv3.WithFilterPut())...)
}

// onEvent calls notify once if a watch reports an event after rev. It may miss one, for example during a
// compaction, so callers also poll.
func (c *Client) onEvent(ctx context.Context, key string, rev int64, notify func(), opts ...clientv3.OpOption) {
	// Session.Close does not wait for this goroutine, because clientv3 closes the channel asynchronously.
	go func() {
		var backoff hedge.Backoff
		for {
			var err error
			for resp := range c.watcher(key).Watch(ctx, key, append(opts, clientv3.WithRev(rev+1))...) {
				if len(resp.Events) > 0 {
					notify()
					return
				}
				rev, err = max(rev, resp.CompactRevision-1), resp.Err()
			}
			if sleep(ctx, max(pollInterval, backoff.After(err))) != nil {
				return
			}
		}
	}()
}
