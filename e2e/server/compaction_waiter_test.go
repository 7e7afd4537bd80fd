//go:build integration

package server

import (
	"context"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// announcingWatcher reports each watch that the server has created.
type announcingWatcher struct {
	clientv3.Watcher

	created chan struct{}
}

func (w announcingWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	events := w.Watcher.Watch(ctx, key, opts...)
	w.created <- struct{}{}
	return events
}

func TestMutexWaitsThroughACompactionAndARestart(t *testing.T) {
	t.Parallel()
	for _, splits := range []string{"", "m"} {
		t.Run("splits="+splits, func(t *testing.T) {
			t.Parallel()
			s := harness.Serve(t, "--initial-splits="+splits)
			link := harness.NewLink(t, s.Addr)
			mutex := func(c *clientv3.Client, name string) *concurrency.Mutex {
				session, err := concurrency.NewSession(c, concurrency.WithTTL(600))
				succeed(t, err)
				t.Cleanup(session.Orphan)
				return concurrency.NewMutex(session, name)
			}
			// wait returns the holder of a lock, and the result of a waiter that connects to addr.
			wait := func(name, addr string) (*concurrency.Mutex, <-chan error) {
				c, created, done := harness.Dial(t, addr), make(chan struct{}, 1), make(chan error, 1)
				t.Cleanup(func() { _ = c.Close() })
				c.Watcher = announcingWatcher{c.Watcher, created}
				holder, waiter := mutex(s.C, name), mutex(c, name)
				succeed(t, holder.Lock(s.Bound()))
				go func() { done <- waiter.Lock(t.Context()) }()
				<-created
				return holder, done
			}
			held, heldWaiter := wait("held", s.Addr)
			released, releasedWaiter := wait("released", link.Addr)
			link.SetCut(true)
			for _, key := range []string{"a", "z", "a", "z"} {
				s.Put(key, "")
			}
			s.Compact(s.Revision())
			s.Restart()

			succeed(t, released.Unlock(s.Bound()))
			link.SetCut(false)
			succeed(t, harness.Within(t, "the waiter that missed the release", harness.LongWait, releasedWaiter))
			harness.Still(t, "the waiter of the held lock", heldWaiter)
			succeed(t, held.Unlock(s.Bound()))
			succeed(t, harness.Within(t, "the waiter of the held lock", harness.LongWait, heldWaiter))
		})
	}
}

// The key may have changed between the backup and the watch's start, although it looks unchanged.
func TestWatchOfARestoredKeyIsCompacted(t *testing.T) {
	t.Parallel()
	for _, flags := range [][]string{nil, {"--bump-revision=1000", "--mark-compacted"}} {
		p := unstarted(t)
		restoreInto(t, p, flags...)
		p.Start()
		c := p.Client()
		ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
		if resp := <-c.Watch(ctx, "restored", clientv3.WithRev(20)); resp.CompactRevision == 0 {
			t.Errorf("flags %q: got %+v, want a compaction", flags, resp)
		}
		cancel()
		succeed(t, c.Close())
	}
}
