package client

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestMain(m *testing.M) {
	testenv.SetParallel(8)
	harness.Run(m)
}

// testNode is a server process behind a proxy. Importing the server would add its modules to every application's go.sum.
type testNode struct {
	name, addr string
	proxy      *harness.Link
	stop       func()
}

// startCluster starts nodes with three shards, split at "g" and "n". They advertise their own addresses
// unless the flags say otherwise.
func startCluster(t *testing.T, size int, flags ...string) []*testNode {
	t.Helper()
	nodes, peers, processes := make([]*testNode, size), make([]string, size), make([]*harness.Process, size)
	var all []string
	for i := range nodes {
		peers[i], processes[i] = "http://"+harness.FreeAddr(t), &harness.Process{T: t, Dir: t.TempDir(), Addr: harness.FreeAddr(t)}
		proxy := harness.NewLink(t, processes[i].Addr)
		nodes[i] = &testNode{name: fmt.Sprint("n", i), addr: proxy.Addr, proxy: proxy}
		all = append(all, nodes[i].name+"="+peers[i])
	}
	for i, n := range nodes {
		p := processes[i]
		p.Args = append([]string{
			"--name", n.name, "--initial-cluster", strings.Join(all, ","), "--initial-splits", "g,n", "--bcrypt-cost", "4",
			"--listen-peer-urls", peers[i], "--initial-advertise-peer-urls", peers[i], "--advertise-client-urls", "http://" + n.addr,
		}, flags...)
		p.Launch()
		n.stop = func() { check(t, p.Terminate()) }
		t.Cleanup(func() {
			if p.Cmd != nil {
				p.Kill()
			}
		})
	}
	for _, p := range processes {
		eventually(t, "a ready node", func() bool {
			resp, err := (&http.Client{Timeout: 10 * time.Second}).Get("http://" + p.Addr + "/readyz")
			return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
		})
	}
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
