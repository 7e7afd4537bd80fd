package client

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/base/timing"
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
	return hedge.Do(ctx, &c.conns.pacer, func(ctx context.Context) (*clientv3.GetResponse, error) { return kv.Get(ctx, key, opts...) })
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

// awaitPoll waits until the caller's next poll is due.
func (c *Client) awaitPoll(ctx context.Context) error { return c.awaitPollAfter(ctx, pollInterval) }

func (c *Client) awaitPollAfter(ctx context.Context, least time.Duration) error {
	pollers := c.pollers.Add(1)
	defer c.pollers.Add(-1)
	return sleep(ctx, max(least, time.Duration(pollers)*pollSpacing))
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
		var backoff timing.Backoff
		for {
			var err error
			for resp := range c.watcher(key).Watch(ctx, key, append(opts, clientv3.WithRev(rev+1))...) {
				if len(resp.Events) > 0 {
					notify()
					return
				}
				rev, err = max(rev, resp.CompactRevision-1), resp.Err()
			}
			if sleep(ctx, max(pollInterval, hedge.RetryPause(&backoff, err))) != nil {
				return
			}
		}
	}()
}
