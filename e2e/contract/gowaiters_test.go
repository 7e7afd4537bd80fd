//go:build integration && clients

package contract

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// manyGoWaiters has one process wait with more sessions than its connection has streams: nginx allows 128,
// and so do these nodes. Each waiter has a Client of its own.
func manyGoWaiters(e *env) {
	const waiters = 150
	e.cluster = startCluster(e.T, "--max-concurrent-streams", "128")
	e.connect(1)
	etcd, err := clientv3.New(clientv3.Config{Endpoints: e.endpoints})
	check(e.T, err)
	defer etcd.Close()
	ctx, cancel := context.WithCancel(e.Context())
	defer cancel()
	acquire := func() (*client.Grant, error) {
		session, err := client.New(etcd).Open(ctx, shortTTL)
		if err != nil {
			return nil, err
		}
		context.AfterFunc(e.Context(), func() { _ = session.Close(ctx) })
		return session.Acquire(ctx, e.name)
	}
	holder, err := acquire()
	check(e.T, err)
	granted, failed := make(chan int64, waiters), make(chan error, waiters)
	for range waiters {
		go func() {
			g, err := acquire()
			if err == nil {
				granted <- int64(g.Token())
				err = g.Release(ctx)
			}
			if err != nil {
				failed <- err
			}
		}()
	}
	e.awaitEntry(1 + waiters)
	tokens := e.queue()
	time.Sleep(testenv.Sized(shortTTL+expiryLag, 70*time.Second))
	check(e.T, holder.Lost())
	e.wantQueue(tokens...)

	release, stop := context.WithTimeout(ctx, harness.Promptly)
	defer stop()
	check(e.T, holder.Release(release))
	for _, want := range tokens[1:] {
		select {
		case got := <-granted:
			if got != want {
				e.Fatalf("token %d was granted, want %d", got, want)
			}
		case err := <-failed:
			e.Fatal(err)
		case <-time.After(patience):
			e.Fatalf("token %d was not granted", want)
		}
	}
	e.awaitQueue(harness.Promptly)
}
