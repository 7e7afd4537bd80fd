package connpool

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"
)

const fleetSize = 30

type node struct {
	server *grpc.Server
	// listener is nil while the node is frozen.
	listener atomic.Pointer[bufconn.Listener]
}

// fleet is three nodes and their clients, in fake time.
type fleet struct {
	t         *testing.T
	nodes     map[string]*node
	clients   []*clientv3.Client
	connected atomic.Int64
}

func run(t *testing.T, test func(*fleet)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{t: t, nodes: map[string]*node{"a": {}, "b": {}, "c": {}}}
		for _, n := range f.nodes {
			f.start(n)
		}
		for range fleetSize {
			c, err := clientv3.New(clientv3.Config{Endpoints: []string{"a", "b", "c"}, DialOptions: append(Options(), grpc.WithContextDialer(f.dial))})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			f.clients = append(f.clients, c)
		}
		f.callWithin(time.Millisecond)
		f.wantConnections(wanted*fleetSize, wanted*fleetSize)
		test(f)
	})
}

func (f *fleet) start(n *node) {
	l := bufconn.Listen(1 << 12)
	n.server = grpc.NewServer()
	healthpb.RegisterHealthServer(n.server, health.NewServer())
	n.listener.Store(l)
	go n.server.Serve(l)
	f.t.Cleanup(n.server.Stop)
}

func (f *fleet) dial(ctx context.Context, addr string) (net.Conn, error) {
	l := f.nodes[addr].listener.Load()
	if l == nil {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	conn, err := l.DialContext(ctx)
	if err == nil {
		f.connected.Add(1)
	}
	return conn, err
}

func (f *fleet) callWithin(limit time.Duration) {
	f.t.Helper()
	synctest.Wait()
	ctx, cancel := context.WithTimeout(f.t.Context(), limit)
	defer cancel()
	for _, c := range f.clients {
		if _, err := healthpb.NewHealthClient(c.ActiveConnection()).Check(ctx, new(healthpb.HealthCheckRequest), grpc.WaitForReady(true)); err != nil {
			f.t.Fatal(err)
		}
	}
}

// wantConnections checks the number of new connections since its last call.
func (f *fleet) wantConnections(least, most int64) {
	f.t.Helper()
	synctest.Wait()
	if n := f.connected.Swap(0); n < least || n > most {
		f.t.Errorf("%d new connections, want %d to %d", n, least, most)
	}
}

func TestRedialsAreSpread(t *testing.T) {
	run(t, func(f *fleet) {
		f.nodes["a"].server.GracefulStop()
		f.start(f.nodes["a"])
		time.Sleep(3 * time.Second / 2)
		f.wantConnections(0, fleetSize/3)
		time.Sleep(spread)
		f.wantConnections(1, fleetSize)
		time.Sleep(spread)
		f.wantConnections(0, 0)
	})
}

func TestRollingRestartDelaysNoCall(t *testing.T) {
	run(t, func(f *fleet) {
		for _, name := range "abcabc" {
			n := f.nodes[string(name)]
			n.server.GracefulStop()
			f.callWithin(time.Millisecond)
			f.start(n)
		}
	})
}

func TestDialsGetPastFrozenNodes(t *testing.T) {
	run(t, func(f *fleet) {
		for _, n := range f.nodes {
			n.listener.Store(nil)
		}
		old := f.nodes["c"].server
		f.start(f.nodes["c"])
		f.nodes["a"].server.Stop()
		f.nodes["b"].server.Stop()
		old.Stop()
		f.callWithin(2*stagger + time.Millisecond)
	})
}

func TestConnectDialsTheOtherEndpoints(t *testing.T) {
	run(t, func(f *fleet) {
		f.clients[0].ActiveConnection().Connect()
		f.wantConnections(1, 1)
	})
}

func TestClientsLeaveRemovedEndpoints(t *testing.T) {
	run(t, func(f *fleet) {
		for _, c := range f.clients {
			c.SetEndpoints("a")
		}
		f.callWithin(time.Millisecond)
		f.wantConnections(0, fleetSize)
		for _, c := range f.clients {
			c.SetEndpoints("b")
		}
		f.wantConnections(fleetSize, fleetSize)
	})
}
