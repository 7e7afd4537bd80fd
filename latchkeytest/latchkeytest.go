// Package latchkeytest runs a Latchkey server inside a test's process.
//
// The server is a real single-node cluster that serves the etcd and lock APIs over gRPC and HTTP.
// Each one has its own loopback port and temporary directory, so tests can run in parallel.
package latchkeytest

import (
	"context"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
	"github.com/latchkey-db/latchkey/node"
	"github.com/latchkey-db/latchkey/node/config"
)

// drainTimeout bounds how long Stop waits for requests in flight.
const drainTimeout = time.Second

// Server is a running server.
type Server struct {
	// Endpoint is the server's host:port, and URL the same with "http://".
	Endpoint, URL string
	// Client is connected to the server. It is closed when the test ends.
	Client *clientv3.Client

	stop func()
}

// Start starts a server and stops it when the test ends. It fails the test if the server cannot
// start. The server's warnings and errors go to the test's log.
//
// flags are those of the latchkey command, such as "--initial-splits=m". Start sets the data
// directory and the URLs itself, serves without TLS, and ignores environment variables.
func Start(tb testing.TB, flags ...string) *Server {
	tb.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatalf("latchkeytest: listen: %v", err)
	}
	tb.Cleanup(func() { _ = listener.Close() }) // the node closes it, unless the flags were invalid
	s := &Server{Endpoint: listener.Addr().String(), URL: "http://" + listener.Addr().String()}

	args := append([]string{"--log-level=warn"}, flags...)
	c, err := config.Parse(append(args,
		"--data-dir="+tb.TempDir(), "--listen-client-urls="+s.URL, "--advertise-client-urls="+s.URL,
		"--listen-peer-urls=http://127.0.0.1:0", "--initial-advertise-peer-urls=http://127.0.0.1:0",
	), nil)
	if err != nil {
		tb.Fatalf("latchkeytest: parse flags: %v", err)
	}
	output := &testOutput{w: tb.Output()}
	tb.Cleanup(output.close)
	log := slog.New(slog.NewTextHandler(output, &slog.HandlerOptions{Level: c.LogLevel}))
	n, err := node.Start(node.Options{Config: c, Log: log, Listeners: []net.Listener{listener}})
	if err != nil {
		tb.Fatalf("latchkeytest: start server: %v", err)
	}
	s.stop = sync.OnceFunc(func() {
		select {
		case err := <-n.Failed():
			tb.Errorf("latchkeytest: the server failed: %v", err)
		default:
		}
		ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
		defer cancel()
		if err := n.Stop(ctx); err != nil {
			tb.Errorf("latchkeytest: stop server: %v", err)
		}
	})
	tb.Cleanup(s.stop)

	quiet := etcdlog.New(slog.New(slog.DiscardHandler)) // clientv3 logs every error that it returns
	s.Client, err = clientv3.New(clientv3.Config{Endpoints: []string{s.Endpoint}, Logger: quiet})
	if err != nil {
		tb.Fatalf("latchkeytest: connect: %v", err)
	}
	tb.Cleanup(func() { _ = s.Client.Close() }) // the test may have closed it
	return s
}

// Stop stops the server before the test ends, to simulate an outage. It is idempotent.
func (s *Server) Stop() { s.stop() }

// testOutput discards what is written after its test has ended, when the test's own writer would
// panic. The Raft library has one logger per process, so another test's server may still use this one.
type testOutput struct {
	mu sync.Mutex
	w  io.Writer // protected by mu
}

// Write writes to the test's log.
func (o *testOutput) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.w.Write(p)
}

func (o *testOutput) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.w = io.Discard
}
