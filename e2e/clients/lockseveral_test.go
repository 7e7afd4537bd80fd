//go:build integration

package clients

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/fence"
)

func TestLockClientAcquiresAllOrNone(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		ctx, s := l.bounded(), l.open()
		a, b := l.name+"/a", l.name+"/b"
		for _, names := range [][]string{nil, {a, b, a}, {a, ""}} {
			_, err := s.AcquireAll(ctx, names)
			l.wantError("invalid names", err, client.ErrOption)
		}
		blocker := must(l.open().Acquire(ctx, b))
		_, err := s.TryAcquireAll(ctx, []string{b, a})
		l.wantError("a busy lock", err, client.ErrNotAcquired)
		l.queued(1)

		interrupt := func(want error, by func(context.CancelFunc)) {
			waiting, cancel := context.WithCancel(ctx)
			defer cancel()
			failed := make(chan error, 1)
			go func() { _, err := s.AcquireAll(waiting, []string{b, a}); failed <- err }()
			l.queued(3)
			by(cancel)
			l.wantError("an interrupted wait", <-failed, want)
			l.queued(1)
		}
		interrupt(context.Canceled, func(cancel context.CancelFunc) { cancel() })
		interrupt(client.ErrTaken, func(context.CancelFunc) { must(l.etcd.Delete(ctx, a+"/", clientv3.WithPrefix())) })

		l.release(blocker)
		group := must(s.AcquireAll(ctx, []string{b, a}))
		if group.Lost() != nil || group.Grant(b).Token() <= blocker.Token() || group.Grant("other") != nil {
			l.Errorf("lost: %v; token %d after %d", group.Lost(), group.Grant(b).Token(), blocker.Token())
		}
		must(l.etcd.Delete(ctx, group.Grant(b).Key()))
		eventually(l.T, "the group's context to end", func() bool { return group.Context().Err() != nil })
		l.wantError("the group", group.Lost(), client.ErrTaken)
		l.wantError("the other lock", group.Grant(a).Lost(), nil)
		must(0, group.Release(ctx))
		l.queued(0)
	})
}

func TestLockClientAcquireAllDoesNotDeadlock(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		ctx := l.bounded()
		var inside atomic.Int32
		var running sync.WaitGroup
		for _, names := range [][]string{{"a", "b"}, {"b", "c"}, {"c", "a"}, {"c", "b", "a"}} { // any two overlap
			s := l.open()
			running.Go(func() {
				for range 10 {
					group, err := s.AcquireAll(ctx, names)
					if err != nil {
						l.Error(err)
						return
					}
					alone := inside.Add(1) == 1
					must(l.etcd.Get(ctx, "work"))
					if inside.Add(-1); !alone {
						l.Error("two groups hold a lock together")
					}
					must(0, group.Release(ctx))
				}
			})
		}
		running.Wait()
	})
}

func (l *locks) wantHolders(want ...client.Holder) {
	l.Helper()
	if got := must(l.c.Holders(l.bounded(), l.name)); !slices.Equal(got, want) {
		l.Fatalf("the holders are %+v, want %+v", got, want)
	}
}

func TestLockClientHolders(t *testing.T) {
	t.Parallel()
	name := fmt.Sprintf("%s:%d", must(os.Hostname()), os.Getpid())
	onBoth(t, func(l *locks) {
		l.wantHolders()
		a := l.acquire(l.open(), client.Shared(), client.As("a"), client.Metadata("text"))
		b := l.acquire(l.open(), client.Shared())
		waiting := l.later(l.open(), client.Permits(2, 3))
		l.queued(3)
		l.wantHolders(
			client.Holder{Key: a.Key(), Token: a.Token(), Name: name, Client: "a", Metadata: "text", Shared: true},
			client.Holder{Key: b.Key(), Token: b.Token(), Name: name, Shared: true})
		l.release(a)
		l.release(b)
		c := l.granted(waiting)
		l.wantHolders(client.Holder{Key: c.Key(), Token: c.Token(), Name: name, Permits: 2, Of: 3})
		l.release(c)

		session := must(concurrency.NewSession(l.etcd))
		defer session.Close()
		mutex := concurrency.NewMutex(session, l.name)
		must(0, mutex.Lock(l.Context()))
		l.wantHolders(client.Holder{Key: mutex.Key(), Token: fence.Token(must(l.etcd.Get(l.Context(), mutex.Key())).Kvs[0].CreateRevision)})
		must(0, mutex.Unlock(l.Context()))

		must(l.open().Acquire(l.Context(), l.name+"/nested"))
		l.wantHolders()
	})
}

func TestLockClientHoldersOmitsLockDelay(t *testing.T) {
	t.Parallel()
	etcd := harness.Serve(t).C
	l := &locks{t, etcd, client.New(etcd), "a"}
	must(latchkeyv1.NewLocksClient(etcd.ActiveConnection()).Acquire(t.Context(),
		&latchkeyv1.AcquireRequest{LockKey: l.name, ClientId: "c", LeaseTimeMs: 60_000, LockDelayMs: 60_000}))
	holders := must(l.c.Holders(t.Context(), l.name))
	if len(holders) != 1 {
		t.Fatalf("the holders are %+v, want one", holders)
	}
	must(etcd.Delete(t.Context(), holders[0].Key))
	l.queued(1)
	l.wantHolders()
}
