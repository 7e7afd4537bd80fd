//go:build integration && clients

package contract

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// relay is a reverse proxy for HTTP and gRPC that lets a scenario intercept single requests.
type relay struct {
	intercept atomic.Pointer[interceptor]
	// instead, if set, serves all new requests, including streams.
	instead atomic.Pointer[http.HandlerFunc]
	// idleTimeout ends a request whose response has carried no data for this long.
	idleTimeout time.Duration
	// delay is how long the relay holds back the data of all responses, in nanoseconds.
	delay atomic.Int64
}

// interceptor returns true if it has handled a request. Otherwise the relay forwards it. For a message on
// a gRPC stream, w is a dummy and true ends the stream.
type interceptor func(w http.ResponseWriter, c *call) bool

// call is a request that can be sent to its node any number of times.
type call struct {
	*http.Request

	body []byte
	node http.Handler
	// stream is set for a bidirectional gRPC stream, which has no body and cannot be delivered.
	stream bool
}

func (r *relay) set(i interceptor) { r.intercept.Store(&i) }

// is reports whether the last element of the call's path is one of the names, in any case.
func (c *call) is(names ...string) bool {
	for _, name := range names {
		if strings.HasSuffix(strings.ToLower(c.URL.Path), "/"+name) {
			return true
		}
	}
	return false
}

func (c *call) acquires() bool { return c.is("acquire") }

func (c *call) renews() bool { return c.is("renew", "renewsession", "leasekeepalive", "keepalive") }

func (c *call) releases() bool { return c.is("release", "txn", "close", "revoke", "leaserevoke") }

func (c *call) grpc() bool {
	return strings.HasPrefix(c.Header.Get("Content-Type"), "application/grpc")
}

// proxyTo returns a reverse proxy that uses the transport for the call's protocol.
func (c *call) proxyTo(node string, plain, h2 *http.Transport) http.Handler {
	proxy := &httputil.ReverseProxy{
		Rewrite:   func(p *httputil.ProxyRequest) { p.Out.URL.Scheme, p.Out.URL.Host = "http", node },
		Transport: plain, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
	}
	if c.grpc() {
		proxy.Transport = h2
	}
	return proxy
}

// deliver sends the call to its node, even if the client has hung up, and discards the response.
func (c *call) deliver() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	req := c.Clone(ctx)
	req.Body = io.NopCloser(bytes.NewReader(c.body))
	c.node.ServeHTTP(httptest.NewRecorder(), req)
}

// rejectAsOverloaded responds as a node does whose queue of proposals is full.
func (c *call) rejectAsOverloaded(w http.ResponseWriter) {
	const text = "etcdserver: too many requests"
	if c.grpc() {
		grpcStatus(w, 2, text)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusTooManyRequests)
	fmt.Fprintf(w, `{"error":%q}`, text)
}

func grpcStatus(w http.ResponseWriter, code int, text string) {
	w.Header().Set("Content-Type", "application/grpc")
	w.Header().Set("Grpc-Status", fmt.Sprint(code))
	w.Header().Set("Grpc-Message", text)
}

// serve returns the address of a proxy for a node.
func (r *relay) serve(t *testing.T, node string) string {
	t.Helper()
	plain, h2 := &http.Transport{}, &http.Transport{Protocols: new(http.Protocols)}
	h2.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(plain.CloseIdleConnections)
	t.Cleanup(h2.CloseIdleConnections)
	return serveHTTP(t, func(w http.ResponseWriter, req *http.Request) {
		if instead := r.instead.Load(); instead != nil {
			instead.ServeHTTP(w, req)
			return
		}
		c := &call{Request: req}
		c.node = c.proxyTo(node, plain, h2)
		if c.stream = c.grpc() && c.is("leasekeepalive", "watch"); c.stream {
			req.Body = &streamBody{req.Body, func() bool { return r.handled(httptest.NewRecorder(), c) }}
		} else if c.is(lockStreamMethod) {
			req.Body = r.lockStreamBody(c)
		} else {
			c.body, _ = io.ReadAll(req.Body) // a truncated request fails at the node
			req.Body = io.NopCloser(bytes.NewReader(c.body))
			if r.handled(w, c) {
				return
			}
		}
		ctx, cancel := context.WithCancel(req.Context())
		defer cancel()
		idle := cmp.Or(r.idleTimeout, time.Hour)
		timer := time.AfterFunc(idle, cancel)
		defer timer.Stop()
		c.node.ServeHTTP(activeWriter{w, func() {
			timer.Reset(idle)
			time.Sleep(time.Duration(r.delay.Load()))
		}}, req.WithContext(ctx))
	})
}

func (r *relay) handled(w http.ResponseWriter, c *call) bool {
	intercept := r.intercept.Load()
	return intercept != nil && *intercept != nil && (*intercept)(w, c)
}

// streamBody is the request body of a stream. It fails if dropped returns true for a message.
type streamBody struct {
	io.ReadCloser

	dropped func() bool
}

func (b *streamBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if n > 0 && b.dropped() {
		return 0, io.ErrClosedPipe
	}
	return n, err
}

// activeWriter calls active before each write.
type activeWriter struct {
	http.ResponseWriter

	active func()
}

func (w activeWriter) Write(p []byte) (int, error) {
	w.active()
	return w.ResponseWriter.Write(p)
}

func (w activeWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// serveHTTP serves HTTP/1.1 and unencrypted HTTP/2, and returns the address.
func serveHTTP(t *testing.T, handler http.HandlerFunc) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	s := &http.Server{Handler: handler, Protocols: new(http.Protocols), ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	go s.Serve(l)
	t.Cleanup(func() { _ = s.Close() })
	return l.Addr().String()
}
