package client

import (
	"context"
	"errors"
	"math"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
	"github.com/latchkey-db/latchkey/internal/format/queue"
)

// removeEntry deletes a queue entry that has been read, together with its hold key if that is still reserved or
// its token is undelivered.
func (sl *slot) removeEntry(ctx context.Context, entry *mvccpb.KeyValue) error {
	c, key, lift := sl.s.c, sl.key, sl.undelivered(entry.CreateRevision)
	if m := queue.EntryOf(entry).Minimum; m != nil && (m.Lease == 0 || lift) && strings.HasPrefix(m.Key, key) {
		conditions := []clientv3.Cmp{clientv3.Compare(clientv3.CreateRevision(key), "=", entry.CreateRevision)}
		if !lift {
			conditions = append(conditions, clientv3.Compare(clientv3.LeaseValue(m.Key), "=", entry.Lease))
		}
		kv := c.kv()
		resp, err := hedge.Do(ctx, &c.conns.pacer, func(ctx context.Context) (*clientv3.TxnResponse, error) {
			return kv.Txn(ctx).If(conditions...).Then(clientv3.OpDelete(key), clientv3.OpDelete(m.Key)).Commit()
		})
		if err != nil || resp.Succeeded {
			return err
		}
	}
	return c.removeBy(ctx, key, entry.CreateRevision, time.Time{})
}

// removeBy deletes a key if it still has the given create revision, so a delayed duplicate does nothing. It gives up at a
// deadline unless that is zero. A prompt removal needs no timer.
func (c *Client) removeBy(ctx context.Context, key string, created int64, deadline time.Time) error {
	r := &request{c: c}
	removed, pause := r.removeOnStream(ctx, key, created, deadline)
	if removed {
		return nil
	}
	if !deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline)
		defer cancel()
	}
	if pause > 0 {
		timing.Sleep(ctx, pause)
	}
	kv := r.kv()
	_, err := hedge.Do(ctx, &c.conns.pacer, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return kv.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(key), "=", created)).Then(clientv3.OpDelete(key)).Commit()
	})
	return err
}

// removeOnStream is the first attempt of removeBy. If an overloaded node has refused it, it returns the pause before the next.
func (r *request) removeOnStream(ctx context.Context, key string, created int64, deadline time.Time) (removed bool, pause time.Duration) {
	entry := &latchkeyv1.QueueEntry{Key: []byte(key), FencingToken: created}
	_, err := r.releaseOnStream(ctx, &latchkeyv1.Call{Request: &latchkeyv1.Call_Remove{Remove: entry}}, key, deadline)
	if hedge.Overloaded(err) {
		pause = hedge.RetryPause(new(timing.Backoff), err)
	}
	return err == nil, pause
}

var errNoPromptResult = errors.New("no lock stream has returned a prompt result")

// releaseOnStream makes one attempt of a call that deletes a key. It gives up at a deadline unless that is zero, or if the stream fails.
func (r *request) releaseOnStream(ctx context.Context, call *latchkeyv1.Call, key string, deadline time.Time) (*latchkeyv1.CallResult, error) {
	if r.c.wrapped() || ctx.Err() != nil {
		return nil, errNoPromptResult
	}
	patience := time.Duration(math.MaxInt64)
	if !deadline.IsZero() {
		patience = time.Until(deadline)
	}
	attempt := r.stream(ctx, call, streamUse{key: key})
	if attempt == nil || !attempt.AwaitAbout(ctx, patience) {
		return nil, errNoPromptResult
	}
	return attempt.result()
}
