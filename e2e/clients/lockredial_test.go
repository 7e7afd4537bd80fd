//go:build integration

package clients

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/format/queue"
)

// via returns a client with other endpoints.
func (l *locks) via(endpoints []string, opts ...grpc.DialOption) *locks {
	etcd := must(clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop(), DialOptions: opts}))
	l.Cleanup(func() { _ = etcd.Close() })
	return &locks{l.T, etcd, client.New(etcd), l.name}
}

// e2e/contract covers this on Latchkey in depth, but not on etcd.
func TestLockClientReplacesDeadConnection(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		link := harness.NewLink(l.T, l.etcd.Endpoints()[0])
		var last atomic.Pointer[grpc.ClientConn]
		far := l.via([]string{link.Addr}, grpc.WithChainUnaryInterceptor(
			func(ctx context.Context, method string, req, resp any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
				err := invoke(ctx, method, req, resp, cc, opts...)
				if err == nil {
					last.Store(cc)
				}
				return err
			}))
		s := must(far.c.Open(l.Context(), 4*time.Second))
		g := must(s.Campaign(l.bounded(), l.name, "a"))
		next, stop := iter.Pull2(far.c.Observe(l.bounded(), l.name))
		defer stop()
		next()
		link.Silence()
		time.Sleep(s.TTL())
		l.wantError("the grant", g.Lost(), nil)
		must(0, g.Proclaim(l.bounded(), "b"))
		if leader, err, _ := next(); leader.Value != "b" {
			l.Errorf("observed %+v, %v", leader, err)
		}
		spare := last.Load()
		if spare == far.etcd.ActiveConnection() {
			l.Fatal("the dead connection responded")
		}

		link.Reset()
		eventually(l.T, "a return to etcd's own connection", func() bool {
			must(far.c.Leader(l.bounded(), l.name))
			return last.Load() == far.etcd.ActiveConnection()
		})
		must(0, s.Close(l.bounded()))
		l.queued(0)
		_ = far.etcd.Close()
		eventually(l.T, "the spare to close", func() bool { return spare.GetState() == connectivity.Shutdown })
	})
}

// A namespace cannot use spare connections, so the client must end the backoff of etcd's own.
func TestLockClientEndsReconnectBackoff(t *testing.T) {
	t.Parallel()
	l := &locks{T: t, name: "a"}
	link := harness.NewLink(t, harness.NewProcess(t).Addr)
	l = l.via([]string{link.Addr}, grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: time.Hour, MaxDelay: time.Hour}}))
	l.etcd.KV, l.etcd.Watcher = namespace.NewKV(l.etcd.KV, "ns/"), namespace.NewWatcher(l.etcd.Watcher, "ns/")
	s := must(l.c.Open(t.Context(), 5*time.Minute)) // no renewal is due before the release gives up
	defer s.Close(t.Context())
	g := l.acquire(s)
	link.SetCut(true)
	eventually(t, "a backoff", func() bool {
		l.etcd.ActiveConnection().Connect()
		return l.etcd.ActiveConnection().GetState() == connectivity.TransientFailure
	})
	link.SetCut(false)
	l.wantError("Release", g.Release(l.bounded()), nil)
}

// A web server in the list must neither fail calls nor hide whether the cluster has the lock service.
func TestLockClientSkipsWrongEndpoint(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		var asked atomic.Int32
		web := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { asked.Add(1); http.NotFound(w, r) }))
		web.Config.Protocols = new(http.Protocols)
		web.Config.Protocols.SetUnencryptedHTTP2(true)
		web.Start()
		l.Cleanup(web.Close)
		s := l.via([]string{web.URL, l.etcd.Endpoints()[0]}).open()
		unary := metadata.AppendToOutgoingContext(l.bounded(), "unary", "1") // a stream stays at one node
		eventually(l.T, "requests at the web server", func() bool { l.release(must(s.Acquire(unary, l.name))); return asked.Load() > 3 })
		entry := must(l.etcd.Get(l.bounded(), l.acquire(s).Key())).Kvs[0]
		if used := len(queue.EntryOf(entry).Calls) > 0; used != (l.name == "locks/latchkey") {
			l.Errorf("the client uses the lock service: %t", used)
		}

		if _, err := l.via([]string{web.URL}).c.Open(l.bounded(), time.Minute); err == nil || errors.Is(err, context.DeadlineExceeded) {
			l.Errorf("Open with only a wrong endpoint: %v", err)
		}
	})
}
