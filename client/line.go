package client

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
	"github.com/latchkey-db/latchkey/internal/format/queue"
)

// line is a lock's queue as seen through the KV API.
type line struct {
	*slot

	// election counts every key under the prefix, as concurrency.Election does. A lock counts only its
	// own queue entries, as the lock service does, so that "a" and "a/b" are independent.
	election bool
}

// value returns the value of a queue entry with these options.
func (o *options) value() string {
	e := queue.Entry{
		Client: o.client, HolderName: queue.Label(holderName()), Mode: queue.Exclusive, Permits: o.permits, Of: o.of, Metadata: o.metadata,
		Asked: queue.Epoch(time.Now().UnixMilli()), Standby: queue.Flag(o.standby),
	}
	switch {
	case o.shared:
		e.Mode = queue.Shared
	case o.of > 0:
		e.Mode = ""
	}
	return string(e.Value())
}

// acquire takes the lock without the lock service.
func (l line) acquire(ctx context.Context, value string, wait bool) (place, error) {
	if !wait { // read first, so that trying a busy lock writes nothing
		if err := l.checkFree(ctx, value); err != nil {
			return place{}, err
		}
	}
	own, err := l.enter(ctx, value)
	if err != nil {
		return place{}, err
	}
	for {
		at, err := l.locate(ctx, own)
		switch {
		case err != nil:
			return place{}, err
		case at.holds:
			return place{own.CreateRevision, at.rev}, nil
		case !wait:
			return place{}, ErrNotAcquired
		}
		l.watch(ctx, own, at)
	}
}

// checkFree returns ErrNotAcquired if a new entry with the value would have to wait.
func (l line) checkFree(ctx context.Context, value string) error {
	entries, rev, err := l.entries(ctx)
	if err != nil {
		return err
	}
	entries = slices.DeleteFunc(entries, func(kv *mvccpb.KeyValue) bool { return string(kv.Key) == l.key })
	own := &mvccpb.KeyValue{Key: []byte(l.key), Value: []byte(value), CreateRevision: rev + 1, Lease: int64(l.s.id)}
	if !standingOfLast(append(entries, own), rev).holds {
		return ErrNotAcquired
	}
	return nil
}

// enter creates the session's entry, or finds the one that another attempt has created.
func (l line) enter(ctx context.Context, value string) (*mvccpb.KeyValue, error) {
	kv := l.s.c.kv()
	resp, err := enqueue(ctx, l.slot, hedge.Jitter(l.s.c.conns.pacer.Patience()), func(ctx context.Context, _ time.Time) (*clientv3.TxnResponse, error) {
		return kv.Txn(ctx).
			If(clientv3.Compare(clientv3.CreateRevision(l.key), "=", 0)).
			Then(clientv3.OpPut(l.key, value, clientv3.WithLease(l.s.id)), clientv3.OpGet(l.key)).
			Else(clientv3.OpGet(l.key)).Commit()
	}, l.s.c.conns.pacer.Turn)
	if err != nil {
		return nil, err
	}
	own := resp.Responses[len(resp.Responses)-1].GetResponseRange().Kvs[0]
	if string(own.Value) != value {
		return nil, errOtherEntry
	}
	return own, nil
}

func (l line) entries(ctx context.Context, opts ...clientv3.OpOption) (_ []*mvccpb.KeyValue, rev int64, _ error) {
	return l.s.c.entries(ctx, l.name, l.election, opts...)
}

// entries reads the queue of a lock or election, oldest entry first. A limit keeps the newest keys.
func (c *Client) entries(ctx context.Context, name string, election bool, opts ...clientv3.OpOption) (_ []*mvccpb.KeyValue, rev int64, _ error) {
	prefix := name + "/"
	resp, err := c.read(ctx, prefix, append(opts, clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortDescend))...)
	if err != nil {
		return nil, 0, err
	}
	slices.SortFunc(resp.Kvs, func(a, b *mvccpb.KeyValue) int { // a hold key follows its entry
		return cmp.Or(cmp.Compare(a.CreateRevision, b.CreateRevision), bytes.Compare(a.Key, b.Key))
	})
	return slices.DeleteFunc(resp.Kvs, func(kv *mvccpb.KeyValue) bool { return !election && !queue.IsEntry(prefix, kv) }), resp.Header.Revision, nil
}

// standing is the state of an entry at a revision.
type standing struct {
	rev   int64
	holds bool
	// blocker must leave the queue before the entry can hold the lock. It is nil for a semaphore
	// waiter that any release may admit.
	blocker *mvccpb.KeyValue
}

// locate returns the standing of an entry, or ErrTaken if the entry has been deleted.
func (l line) locate(ctx context.Context, own *mvccpb.KeyValue) (standing, error) {
	entries, rev, err := l.entries(ctx, clientv3.WithMaxCreateRev(own.CreateRevision))
	if err != nil {
		return standing{}, err
	}
	entries = upTo(entries, own)
	if len(entries) == 0 {
		return standing{}, ErrTaken
	}
	return standingOfLast(entries, rev), nil
}

// upTo returns the keys up to and including own, or none if own is missing. That drops its hold key.
func upTo(entries []*mvccpb.KeyValue, own *mvccpb.KeyValue) []*mvccpb.KeyValue {
	return entries[:1+slices.IndexFunc(entries, func(kv *mvccpb.KeyValue) bool {
		return kv.CreateRevision == own.CreateRevision && bytes.Equal(kv.Key, own.Key)
	})]
}

func standingOfLast(entries []*mvccpb.KeyValue, rev int64) standing {
	ahead, last := entries[:len(entries)-1], entries[len(entries)-1]
	for _, kv := range slices.Backward(ahead) {
		if !queue.Together(kv, last) {
			return standing{rev: rev, blocker: kv}
		}
	}
	q := queue.New(entries)
	q.Advance(func(*queue.Key) {})
	return standing{rev: rev, holds: q.Get(string(last.Key)).Holds}
}

// poll returns when the standing of a waiter may have changed.
func (l line) poll(ctx context.Context, own *mvccpb.KeyValue, at standing) error {
	if at.blocker == nil {
		return l.s.c.awaitPoll(ctx)
	}
	return l.s.c.pollDeleted(ctx, at.blocker, own)
}

// watch is like poll, but also watches the keys, so it notices a deletion at once.
func (l line) watch(ctx context.Context, own *mvccpb.KeyValue, at standing) {
	ctx, changed := context.WithCancel(ctx)
	defer changed()
	if at.blocker != nil {
		l.s.start(func() {
			_ = l.s.awaitDeleted(ctx, l.key, place{own.CreateRevision, at.rev})
			changed()
		})
		// The caller's next read reports a refusal or an ended context.
		_ = l.s.awaitDeleted(ctx, string(at.blocker.Key), place{at.blocker.CreateRevision, at.rev})
		return
	}
	l.s.c.onDelete(ctx, l.name+"/", at.rev, changed, clientv3.WithPrefix())
	for l.poll(ctx, own, at) == nil {
		if now, err := l.locate(ctx, own); err != nil || now.holds {
			return
		}
	}
}

// awaitDecision returns when an entry no longer waits: it holds the lock or has been deleted. A node that has
// not responded to a blocking acquire by then is probably frozen.
func (l line) awaitDecision(ctx context.Context, own *mvccpb.KeyValue) {
	for at := (standing{}); !at.holds && l.poll(ctx, own, at) == nil; {
		// Most waiters are blocked by their predecessor, which saves reading the whole queue.
		last, _, err := l.entries(ctx, clientv3.WithMaxCreateRev(own.CreateRevision), clientv3.WithLimit(3))
		if n := len(upTo(last, own)); err == nil && n >= 2 && !queue.Together(last[n-2], own) {
			at.blocker = last[n-2]
		} else if at, err = l.locate(ctx, own); err != nil {
			break
		}
	}
	_ = sleep(ctx, retryPause) // the response may be on its way
}
