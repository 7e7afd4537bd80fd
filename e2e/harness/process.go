package harness

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/latchkey-db/latchkey/e2e/rig"
	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
	"github.com/latchkey-db/latchkey/internal/test/freeport"
)

// FastReconnect lets clients find a restarted server without gRPC's seconds of
// patience.
var FastReconnect = grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.5, MaxDelay: 200 * time.Millisecond},
	MinConnectTimeout: time.Second,
}

// Process is one server process and its data directory.
type Process struct {
	T   testing.TB
	Dir string
	// Addr is where it serves clients, host:port.
	Addr string
	// Args are its further flags.
	Args []string
	// Wrap, if any, is the command that runs the server's.
	Wrap []string
	// Cmd is the command that runs, nil while none does.
	Cmd *exec.Cmd
	// Log is what the command printed. Reading it is safe once the process has ended.
	Log *bytes.Buffer
	// cluster are the flags that make it a member of a gateway's cluster.
	cluster []string
	// node is the latest launch.
	node *rig.Node
}

// NewProcess starts a server on a free port and an empty directory.
func NewProcess(tb testing.TB, args ...string) *Process {
	tb.Helper()
	p := &Process{T: tb, Dir: filepath.Join(tb.TempDir(), "data"), Addr: FreeAddr(tb), Args: args}
	if Gateway() {
		p.startAsGateway()
	} else {
		p.Start()
	}
	tb.Cleanup(func() {
		if p.Cmd != nil {
			p.Kill()
		}
	})
	return p
}

// FreeAddr returns an address of this host with a port that nobody uses.
func FreeAddr(tb testing.TB) string {
	tb.Helper()
	addrs, err := freeport.Addrs(1)
	if err != nil {
		tb.Fatal(err)
	}
	return addrs[0]
}

// FreeHosts returns three of the four numbers of addresses of this host that no other test uses,
// with a dot behind them.
func FreeHosts(tb testing.TB) string {
	tb.Helper()
	_, port, err := net.SplitHostPort(FreeAddr(tb))
	n, failed := strconv.Atoi(Must(tb, port, err))
	Must(tb, n, failed)
	return fmt.Sprintf("127.%d.%d.", n>>8, n&0xff) // not of 127.0.0., since ports are high
}

// Launch starts the process without waiting for it to serve.
func (p *Process) Launch() {
	p.T.Helper()
	bin, err := Server()
	if err != nil {
		p.T.Fatal(err)
	}
	p.Log = &bytes.Buffer{}
	p.node = &rig.Node{Name: "server", Binary: bin, Dir: p.Dir, Client: p.Addr, ClusterFlags: p.cluster, Wrap: p.Wrap, Output: p.Log}
	p.node.AddFlags(splitFlags(p.T, p.Args)...)
	p.node.AddFlags(p.Args...)
	if err := p.node.Launch(); err != nil {
		p.T.Fatal(err)
	}
	p.Cmd = p.node.Command()
}

// Start starts the process and waits until it answers.
func (p *Process) Start() {
	p.T.Helper()
	p.Launch()
	c := p.Client()
	defer closeAll(c)
	ctx, cancel := context.WithTimeout(context.Background(), LongWait)
	defer cancel()
	// Unlike the health checks, a read also succeeds under an alarm.
	err := p.node.Await(ctx, func(ctx context.Context) error {
		try, stop := context.WithTimeout(ctx, time.Second)
		defer stop()
		_, err := c.Get(try, "ready")
		if errors.Is(err, rpctypes.ErrUserEmpty) {
			return nil
		}
		return err
	})
	if err != nil {
		p.T.Fatalf("%v%s", err, p.Log)
	}
}

// RunToEnd starts the server and returns its exit code and what it printed.
func (p *Process) RunToEnd() (int, string) {
	p.T.Helper()
	p.Launch()
	if ended, _ := p.node.Ended(LongWait); !ended {
		p.Kill()
		p.T.Fatalf("server did not end:\n%s", p.Log)
	}
	return p.result()
}

// result returns the exit code and the output of a server that has ended by itself.
func (p *Process) result() (int, string) {
	code := p.Cmd.ProcessState.ExitCode()
	p.Cmd = nil
	return code, p.Log.String()
}

// RunUntil starts the server, and calls done until it returns true or the server ends. It returns the exit code
// and the output of a server that has ended, and otherwise 0.
func (p *Process) RunUntil(done func(context.Context, *clientv3.Client) bool) (int, string) {
	p.T.Helper()
	p.Launch()
	c := p.Client()
	defer closeAll(c)
	ctx, cancel := context.WithTimeout(context.Background(), LongWait)
	defer cancel()
	served := make(chan bool, 1)
	go func() {
		for ctx.Err() == nil && !done(ctx, c) {
			time.Sleep(20 * time.Millisecond)
		}
		served <- ctx.Err() == nil
	}()
	select {
	case <-p.node.Exited():
		cancel()
		<-served
		if p.Cmd.ProcessState.Success() {
			p.T.Fatalf("server ended without an error:\n%s", p.Log)
		}
		return p.result()
	case ok := <-served:
		if !ok {
			p.Kill()
			p.T.Fatalf("server neither answers nor ends:\n%s", p.Log)
		}
		return 0, ""
	}
}

// Kill ends the process as a crash would, with signal 9.
func (p *Process) Kill() {
	p.T.Helper()
	if err := p.end(syscall.SIGKILL); err == nil {
		p.T.Log("the server had ended before it was killed")
	}
}

// Terminate asks the process to stop and returns how it ended.
func (p *Process) Terminate() error {
	p.T.Helper()
	return p.end(syscall.SIGTERM)
}

// end sends a signal and returns how the process ended. Unlike the rig, it fails the test if the process has
// already exited, so that no crash goes unnoticed.
func (p *Process) end(s syscall.Signal) error {
	p.T.Helper()
	if err := p.Cmd.Process.Signal(s); err != nil {
		p.T.Fatal(err)
	}
	p.Cmd = nil
	ended, how := p.node.Ended(LongWait)
	if !ended {
		p.T.Fatal("server does not stop")
	}
	return how
}

// Restart kills the process and starts it again on its data.
func (p *Process) Restart() {
	p.T.Helper()
	p.Kill()
	p.Start()
}

// Client returns a client of the process; the caller closes it.
func (p *Process) Client() *clientv3.Client {
	p.T.Helper()
	return Dial(p.T, p.Addr)
}

// Dial returns a client of servers; the caller closes it.
func Dial(tb testing.TB, addrs ...string) *clientv3.Client {
	tb.Helper()
	c, err := clientv3.New(clientv3.Config{
		Endpoints: addrs, DialTimeout: 5 * time.Second, Logger: etcdlog.New(slog.New(slog.DiscardHandler)),
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(FastReconnect)},
	})
	if err != nil {
		tb.Fatal(err)
	}
	return c
}

// JWTFlag returns the flag for tokens signed with a key of its own.
func JWTFlag(tb testing.TB) string {
	tb.Helper()
	key := filepath.Join(tb.TempDir(), "key")
	if err := os.WriteFile(key, []byte(strings.Repeat("secret", 10)), 0o600); err != nil {
		tb.Fatal(err)
	}
	return "--auth-token=jwt,sign-method=HS256,ttl=1h,priv-key=" + key
}
