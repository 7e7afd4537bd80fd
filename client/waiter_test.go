package client

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// startProxy starts a reverse proxy that names itself in its responses, as nginx does.
func startProxy(t *testing.T, n *testNode) (*testNode, *httptest.Server) {
	t.Helper()
	h2 := &http.Transport{Protocols: new(http.Protocols)}
	h2.Protocols.SetUnencryptedHTTP2(true)
	s := httptest.NewUnstartedServer(&httputil.ReverseProxy{
		Transport:      h2,
		Rewrite:        func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", n.addr },
		ModifyResponse: func(r *http.Response) error { r.Header.Set("Server", "proxy"); return nil },
		ErrorHandler:   func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
		ErrorLog:       slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
	})
	s.Config.Protocols = h2.Protocols
	s.Start()
	t.Cleanup(func() { s.Close(); h2.CloseIdleConnections() })
	return &testNode{addr: s.Listener.Addr().String()}, s
}

// onAcquire returns a configuration for unary calls that passes a copy of each acquire request to intercept.
func onAcquire(intercept func(ctx context.Context, r *latchkeyv1.AcquireRequest, send func() error) error) clientv3.Config {
	return clientv3.Config{DialOptions: []grpc.DialOption{withoutLockStream(nil), grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, resp any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			r, ok := req.(*latchkeyv1.AcquireRequest)
			if !ok {
				return invoke(ctx, method, req, resp, cc, opts...)
			}
			r = proto.CloneOf(r)
			return intercept(ctx, r, func() error { return invoke(ctx, method, r, resp, cc, opts...) })
		})}}
}

// entryOf returns the session's entry in the queue of the lock "a", or nil.
func entryOf(t *testing.T, s *Session) *mvccpb.KeyValue {
	t.Helper()
	entries, _, err := s.c.entries(t.Context(), "a", false)
	check(t, err)
	for _, kv := range entries {
		if kv.Lease == int64(s.id) {
			return kv
		}
	}
	return nil
}

// contend queues a waiter after a holder. The function that it returns checks that the waiter gets the lock
// with its first token.
func contend(t *testing.T, c *Client) (_ *Session, handOff func()) {
	t.Helper()
	holder, err := open(t, c, longTTL, "").Acquire(t.Context(), "a")
	check(t, err)
	s, granted := open(t, c, longTTL, ""), make(chan *Grant, 1)
	go func() { g, _ := s.Acquire(t.Context(), "a"); granted <- g }()
	var token int64
	eventually(t, "a waiter", func() bool { token = entryOf(t, s).GetCreateRevision(); return token != 0 })
	return s, func() {
		t.Helper()
		check(t, holder.Release(t.Context()))
		if g := <-granted; g == nil {
			t.Error("the waiter failed")
		} else if int64(g.Token()) != token {
			t.Errorf("the waiter got token %d, want %d", g.Token(), token)
		}
	}
}

func TestWaiterKeepsPositionOverClosedConnection(t *testing.T) {
	t.Parallel()
	proxy, server := startProxy(t, startCluster(t, 1)[0])
	s, handOff := contend(t, New(dial(t, clientv3.Config{}, proxy).Client))
	before := entryOf(t, s).ModRevision
	server.CloseClientConnections()
	eventually(t, "the server to notice", func() bool { return entryOf(t, s).GetModRevision() != before })
	handOff()
}

func TestWaiterReplacesAttemptsThroughProxy(t *testing.T) {
	t.Parallel()
	for name, expired := range map[string]bool{"position kept": false, "position expires at once": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var started, replaced atomic.Int64
			proxy, _ := startProxy(t, startCluster(t, 1)[0])
			c := New(dial(t, onAcquire(func(ctx context.Context, r *latchkeyv1.AcquireRequest, send func() error) error {
				r.KeepPosition = r.KeepPosition && !expired
				if started.Add(1) == 3 { // the first replacement meets a frozen node
					<-ctx.Done()
				}
				err := send()
				if ctx.Err() != nil {
					replaced.Add(1)
				}
				return err
			}), proxy).Client)
			c.attemptTime = 300 * time.Millisecond
			_, handOff := contend(t, c)
			eventually(t, "replaced attempts", func() bool { return replaced.Load() >= 4 })
			handOff()
		})
	}
}

// Each replacement shows in the server's metrics and in clientv3's log.
func TestWaiterKeepsAttemptWithoutProxy(t *testing.T) {
	t.Parallel()
	var replaced atomic.Bool
	etcd := dial(t, onAcquire(func(ctx context.Context, _ *latchkeyv1.AcquireRequest, send func() error) error {
		err := send()
		replaced.CompareAndSwap(false, ctx.Err() != nil)
		return err
	}), startCluster(t, 1)...)
	c := New(etcd.Client)
	c.attemptTime = 1500 * time.Millisecond
	_, handOff := contend(t, c)
	etcd.take()
	reads := 0
	eventually(t, "several polls", func() bool { reads += len(etcd.take("Range")); return reads >= 5 })
	if replaced.Load() {
		t.Error("an attempt was replaced")
	}
	handOff()
}
