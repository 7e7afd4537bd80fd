// Package latchkeyexec runs a latchkey binary for a test. It has the API of package latchkeytest, but does not import
// the server, so it also compiles in a module whose dependencies conflict with the server's, such as Pebble v1.1.
package latchkeyexec

import (
	"cmp"
	"log/slog"
	"os"
	"os/exec"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
)

// BinaryVariable is the environment variable with the path of the binary. Without it, Start looks for latchkey in PATH.
const BinaryVariable = "TEST_LATCHKEY_BINARY"

// Server is a running server.
type Server struct {
	// Endpoint is the server's host:port, and URL the same with "http://".
	Endpoint, URL string
	// Client is connected to the server. It is closed when the test ends.
	Client *clientv3.Client

	stop func()
}

// Start starts a single-node cluster and stops it when the test ends. It fails the test if the server cannot
// start. The server's warnings and errors go to the test's log.
//
// flags are those of the latchkey command, such as "--initial-splits=m". Start sets the data directory and the URLs
// itself, serves without TLS, and hides the environment variables that would configure the server.
func Start(tb testing.TB, flags ...string) *Server {
	tb.Helper()
	binary, err := exec.LookPath(cmp.Or(os.Getenv(BinaryVariable), "latchkey"))
	if err != nil {
		tb.Fatalf("latchkeyexec: %v; add latchkey to PATH or set %s", err, BinaryVariable)
	}
	var p *process
	for range 3 { // another process may take the port before the server listens
		if p, err = launch(binary, tb.TempDir(), flags, tb.Output()); err == nil {
			break
		}
	}
	if err != nil {
		tb.Fatalf("latchkeyexec: start server: %v", err)
	}
	s := &Server{Endpoint: p.addr, URL: "http://" + p.addr, stop: sync.OnceFunc(func() {
		if err := p.kill(); err != nil {
			tb.Errorf("latchkeyexec: %v", err)
		}
	})}
	tb.Cleanup(s.stop)

	quiet := etcdlog.New(slog.New(slog.DiscardHandler)) // clientv3 logs every error that it returns
	s.Client, err = clientv3.New(clientv3.Config{Endpoints: []string{s.Endpoint}, Logger: quiet})
	if err != nil {
		tb.Fatalf("latchkeyexec: connect: %v", err)
	}
	tb.Cleanup(func() { _ = s.Client.Close() }) // the test may have closed it
	return s
}

// Stop kills the server before the test ends, to simulate an outage. It is idempotent.
func (s *Server) Stop() { s.stop() }
