package api

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/callmux"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// monitorKeyBytes is added to a monitor's key length in the watcher budget, to account for its goroutine's stack.
const monitorKeyBytes = 7 << 10

// monitor returns nil once a linearizable read or a watcher shows that a queue entry is gone.
func (p *streamPeer) monitor(c *callmux.Call, e *latchkeyv1.QueueEntry) (err error) {
	defer p.steps.recoverTo(c, &err) // monitors run outside the interceptors, which recover from other calls' panics
	if err := checkEntry(e); err != nil {
		return err
	}
	slot, err := p.steps.limiter.config.Delivery.AddWatcher(c, monitorKeyBytes+len(e.GetKey()))
	defer slot.Release()
	for gone := false; err == nil && !gone; {
		gone, err = p.monitorOnce(c, e)
	}
	if err != nil && c.Err() != nil {
		return apierr.EndOf(c)
	}
	return apierr.Status(err)
}

// monitorOnce reports whether a queue entry is gone. If it still exists, monitorOnce waits for its deletion, or returns
// false if the caller must check again. A deletion needs no second read, for which the permission or login may have ended.
func (p *streamPeer) monitorOnce(c *callmux.Call, e *latchkeyv1.QueueEntry) (gone bool, _ error) {
	if c.Err() != nil {
		return false, c.Err()
	}
	watchers := p.kv.keyspace.NewWatchGroup()
	defer watchers.Close()
	// Watch first and then read, so that no deletion is missed. The read must be linearizable, not InShard: a write at or
	// below the revision after which the watcher starts may still be in flight.
	watchers.Add(1, mvcc.WatchOptions{Key: e.GetKey(), NoPut: true})
	resp, err := callUnary(c, p, pb.KV_Range_FullMethodName, p.kv.Range, &pb.RangeRequest{Key: e.GetKey(), KeysOnly: true})
	if err != nil {
		return false, err
	}
	if len(resp.GetKvs()) == 0 || resp.GetKvs()[0].GetCreateRevision() != e.GetFencingToken() {
		return true, nil
	}
	c.Waiting(string(e.GetKey()))
	return awaitDeletion(c, watchers, e.GetFencingToken())
}

// awaitDeletion returns when a watcher has a deletion, or may have missed one to a compaction. It reports whether that
// deletion followed the revision created.
func awaitDeletion(ctx context.Context, watchers router.Watchers, created int64) (bool, error) {
	for {
		batch, ok, err := watchers.Poll()
		if n := len(batch.Events); err != nil || n > 0 || batch.CompactRev != 0 {
			return n > 0 && batch.Events[n-1].Kv.ModRevision > created, err
		}
		if ok {
			continue
		}
		select {
		case <-watchers.Ready():
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
}
