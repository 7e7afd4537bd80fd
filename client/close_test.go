package client

import (
	"bytes"
	"context"
	"errors"
	"runtime/pprof"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/connectivity"

	"github.com/latchkey-db/latchkey/fence"
)

// A program need not call Client.Close or Session.Close.
func TestClosingEtcdEndsEverything(t *testing.T) {
	t.Parallel()
	nodes, ctx := startCluster(t, 1), t.Context()
	var etcd *observed
	var held *Grant
	ended, leading := make(chan error, 3), make(chan struct{})
	// Goroutines inherit the label.
	pprof.Do(ctx, pprof.Labels("test", t.Name()), func(context.Context) {
		etcd = dial(t, clientv3.Config{}, nodes...)
		c := NewRouting(etcd.Client)
		holder, err := c.Open(ctx, longTTL)
		check(t, err)
		held, err = holder.Acquire(ctx, "a")
		check(t, err)
		s, err := c.Open(ctx, longTTL)
		check(t, err)
		go func() { _, err := s.Acquire(ctx, "a"); ended <- err }()
		go func() {
			ended <- c.Lead(ctx, "e", "me", longTTL, func(ctx context.Context, _ fence.Token) error {
				close(leading)
				<-ctx.Done()
				return nil
			})
		}()
		go func() {
			for _, err := range c.Observe(ctx, "e") {
				if err != nil {
					ended <- err
				}
			}
		}()
		eventually(t, "a waiter", func() bool { return entryOf(t, s) != nil })
	})
	<-leading
	if !running(t) {
		t.Fatal("no goroutine has the label")
	}
	check(t, etcd.Close())
	eventually(t, "the end of all goroutines", func() bool { return !running(t) })
	for _, err := range []error{held.Lost(), <-ended, <-ended, <-ended} {
		if !errors.Is(err, ErrClosed) {
			t.Errorf("got %v, want ErrClosed", err)
		}
	}
	if _, kept := allConnections.Load(etcd.Client); kept {
		t.Error("the etcd client is still referenced")
	}
}

// Programs pass their signal context to clientv3, and go on using locks while they shut down.
func TestEndOfEtcdContextEndsNothing(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	c := New(dial(t, clientv3.Config{Context: ctx}, startCluster(t, 1)...).Client)
	s := open(t, c, longTTL, "")
	cancel()
	c.conns.lanes.shared.Add(maxSharedWaits) // the acquire needs a further connection
	ctx, cancel = context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	g, err := s.Acquire(ctx, "a")
	check(t, err)
	check(t, g.Release(ctx))
}

func TestClosingRoutingClientEndsItsConnections(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 1)
	etcd := dial(t, clientv3.Config{}, nodes...)
	cycle(t, etcd, open(t, NewRouting(etcd.Client), longTTL, ""), "b") // starts what all clients of etcd share
	_, id := leaderOf(t, etcd, nodes, "a")
	var direct *link
	pprof.Do(t.Context(), pprof.Labels("test", t.Name()), func(ctx context.Context) {
		c := NewRouting(etcd.Client)
		awaitDirect(t, etcd, nodes, open(t, c, longTTL, "a"), "a")
		eventually(t, "a link", func() bool { direct = c.routes.members.usable(id); return direct != nil })
		check(t, c.Close(ctx))
	})
	if state := direct.conn.GetState(); state != connectivity.Shutdown {
		t.Fatalf("the connection to the leader is %v", state)
	}
	nodes[0].proxy.Reset() // ends a shared stream that was reopened with the label
	eventually(t, "the end of all goroutines", func() bool { return !running(t) })
}

// running reports whether a goroutine has the test's name as a label.
func running(t *testing.T) bool {
	t.Helper()
	var profile bytes.Buffer
	check(t, pprof.Lookup("goroutine").WriteTo(&profile, 1))
	return strings.Contains(profile.String(), `"`+t.Name()+`"`)
}

// Each use of a session returns the context of its work, and the call that ends the use.
func TestClosedClientRenewsUntilTheRelease(t *testing.T) {
	type use func(*testing.T, *fake) (context.Context, func(context.Context) error)
	for name, begin := range map[string]use{
		"grant": func(t *testing.T, f *fake) (context.Context, func(context.Context) error) {
			t.Helper()
			g := f.hold(t, "a")
			return g.Context(), g.Release
		},
		"last grant": func(t *testing.T, f *fake) (context.Context, func(context.Context) error) {
			t.Helper()
			first, last := f.hold(t, "a"), f.hold(t, "b")
			context.AfterFunc(first.Context(), func() { _ = first.Release(t.Context()) })
			return last.Context(), last.Release
		},
		"group": func(t *testing.T, f *fake) (context.Context, func(context.Context) error) {
			t.Helper()
			g, err := f.AcquireAll(t.Context(), []string{"a", "b"})
			check(t, err)
			return g.Context(), g.Release
		},
		"lease ID": func(t *testing.T, f *fake) (context.Context, func(context.Context) error) {
			t.Helper()
			f.ID()
			g := f.hold(t, "a")
			context.AfterFunc(g.Context(), func() { _ = g.Release(t.Context()) })
			return f.Context(), f.Close
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, began := newFake(t), time.Now()
				f.c.closeEtcd = true
				f.c.SetListener(func(e Event) {
					if e.Kind == EventLost {
						t.Errorf("%s was reported as lost: %v", e.Name, e.Err)
					}
				})
				work, end := begin(t, f)
				for range 2 {
					check(t, f.c.Close(t.Context()))
				}
				wantError(t, context.Cause(work), ErrClosed)
				if time.Since(began) > 0 {
					t.Error("Close has waited")
				}
				time.Sleep(3 * fakeTTL)
				if f.Left() < fakeTTL/2 || f.revocations.Load() > 0 {
					t.Fatalf("the lease has %v left after %d revocations", f.Left(), f.revocations.Load())
				}
				check(t, end(t.Context()))
				synctest.Wait()
				if got := f.revocations.Load(); got != 1 {
					t.Errorf("got %d revocations, want 1", got)
				}
				wantError(t, f.c.etcd.Ctx().Err(), context.Canceled)
			})
		})
	}
}

func TestCloseRevokesAnUnusedLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		check(t, f.hold(t, "a").Release(t.Context()))
		check(t, f.c.Close(t.Context()))
		wantError(t, context.Cause(f.Context()), ErrClosed)
		if got := f.revocations.Load(); got != 1 {
			t.Errorf("got %d revocations, want 1", got)
		}
	})
}

func TestCloseRemovesTheWaitersOfAUsedSession(t *testing.T) {
	t.Parallel()
	node, ctx := startCluster(t, 1)[0], minuteContext(t)
	c, rival := dialOwned(t, node), dialOwned(t, node)
	_, err := rival.Acquire(ctx, "busy")
	check(t, err)
	s, result := open(t, c, longTTL, ""), make(chan error)
	_, err = s.Acquire(ctx, "held")
	check(t, err)
	go func() { _, err := s.Acquire(ctx, "busy"); result <- err }()
	awaitKeys(t, rival, "busy", 2)
	check(t, c.Close(ctx))
	wantError(t, <-result, ErrClosed)
	awaitKeys(t, rival, "busy", 1)
	awaitKeys(t, rival, "held", 1)
	check(t, s.Close(ctx))
	awaitKeys(t, rival, "held", 0)
}
