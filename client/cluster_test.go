package client

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/config"
	"github.com/latchkey-db/latchkey/internal/etcdlog"
	"github.com/latchkey-db/latchkey/internal/freeport"
	"github.com/latchkey-db/latchkey/internal/leaderhint"
	"github.com/latchkey-db/latchkey/internal/node"
)

// testNode is a node in this process, and its listener for clients.
type testNode struct {
	net.Listener

	name, addr string
	// deaf makes the node ignore what clients send. It still talks to other nodes.
	deaf atomic.Bool
	stop func()
}

func (n *testNode) Accept() (net.Conn, error) {
	c, err := n.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return deafConn{c, n}, nil
}

type deafConn struct {
	net.Conn

	n *testNode
}

func (c deafConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	for c.n.deaf.Load() {
		<-time.After(time.Millisecond)
	}
	return n, err
}

// startCluster starts nodes with three shards, split at "g" and "n". They advertise their own addresses
// unless the flags say otherwise.
func startCluster(t *testing.T, size int, flags ...string) []*testNode {
	t.Helper()
	peers, err := freeport.Addrs(size)
	check(t, err)
	nodes := make([]*testNode, size)
	var all []string
	for i := range nodes {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		check(t, err)
		nodes[i] = &testNode{Listener: l, name: fmt.Sprint("n", i), addr: l.Addr().String()}
		all = append(all, nodes[i].name+"=http://"+peers[i])
	}
	var g errgroup.Group
	for i, n := range nodes {
		c, err := config.Parse(append([]string{
			"--name", n.name, "--data-dir", "/" + n.name, "--initial-cluster", strings.Join(all, ","), "--initial-splits", "g,n",
			"--listen-peer-urls", "http://" + peers[i], "--initial-advertise-peer-urls", "http://" + peers[i],
			"--listen-client-urls", "http://" + n.addr, "--advertise-client-urls", "http://" + n.addr, "--bcrypt-cost", "4",
		}, flags...), nil)
		check(t, err)
		g.Go(func() error {
			running, err := node.Start(node.Options{
				Config: c, StateFS: vfs.NewMem(), RaftFS: raftvfs.NewMem(), Listeners: []net.Listener{n}, Log: slog.New(slog.DiscardHandler),
			})
			if err != nil {
				return err
			}
			n.stop = sync.OnceFunc(func() {
				n.deaf.Store(false)
				ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), time.Second)
				defer cancel()
				_ = running.Stop(ctx) // it may cut off calls in flight
			})
			t.Cleanup(n.stop)
			return nil
		})
	}
	check(t, g.Wait())
	return nodes
}

// call is a call that a client has started.
type call struct {
	method, key string
	// direct says that it did not use the client's own connection.
	direct   bool
	streamed bool
	// addr is the node that responded, or empty.
	addr string
}

// observed is an etcd client that records its calls.
type observed struct {
	*clientv3.Client

	// received, if set, may change or delay the messages of lock streams.
	received   atomic.Pointer[func(ctx context.Context, addr string, batch *latchkeyv1.ResultBatch)]
	heartbeats atomic.Int64

	mu    sync.Mutex
	calls []*call
	// waiting has the node of each call that waits on a lock stream.
	waiting map[*call]string
}

func dial(t *testing.T, c clientv3.Config, nodes ...*testNode) *observed {
	t.Helper()
	o := &observed{waiting: make(map[*call]string)}
	var own atomic.Pointer[grpc.ClientConn]
	for _, n := range nodes {
		c.Endpoints = append(c.Endpoints, n.addr)
	}
	c.Logger = etcdlog.New(slog.New(slog.DiscardHandler))
	c.DialOptions = append(c.DialOptions, grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, resp any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			key, _ := leaderhint.Subject(req)
			started := &call{method: path.Base(method), key: key, direct: cc != own.Load()}
			o.mu.Lock()
			o.calls = append(o.calls, started)
			o.mu.Unlock()
			var p peer.Peer
			err := invoke(ctx, method, req, resp, cc, append(opts, grpc.Peer(&p))...)
			if err == nil {
				o.mu.Lock()
				started.addr = p.Addr.String()
				o.mu.Unlock()
			}
			return err
		}), grpc.WithChainStreamInterceptor(
		func(ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			s, err := open(ctx, d, cc, method, opts...)
			return &observedStream{ClientStream: s, o: o, direct: cc != own.Load(), calls: make(map[uint64]*call)}, err
		}))
	var err error
	o.Client, err = clientv3.New(c)
	check(t, err)
	own.Store(o.ActiveConnection())
	t.Cleanup(func() { _ = o.Close() })
	return o
}

// take returns the calls of some methods since the last take.
func (o *observed) take(methods ...string) (calls []call) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, c := range o.calls {
		if slices.Contains(methods, c.method) {
			calls = append(calls, *c)
		}
	}
	o.calls = nil
	return calls
}

// leaderOf returns the leader of a key's shard according to the placement API, with its member ID.
func leaderOf(t *testing.T, etcd *observed, nodes []*testNode, key string) (leader *testNode, id uint64) {
	t.Helper()
	eventually(t, "a leader", func() bool {
		list, _ := latchkeyv1.NewPlacementClient(etcd.ActiveConnection()).ListShards(t.Context(), &latchkeyv1.ListShardsRequest{})
		for _, s := range list.GetShards() {
			i := slices.IndexFunc(nodes, func(n *testNode) bool { return n.name == s.GetLeader().GetName() })
			if i >= 0 && (leaderhint.Span{Start: string(s.Start), End: string(s.End)}).Contains(key) {
				leader, id = nodes[i], s.Leader.MemberId
			}
		}
		return leader != nil
	})
	return leader, id
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !ok(); <-time.After(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
