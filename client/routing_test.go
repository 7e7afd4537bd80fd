package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

// longTTL outlasts a test on a slow machine.
const longTTL = 10 * time.Minute

func open(t *testing.T, c *Client, ttl time.Duration, name string) *Session {
	t.Helper()
	s, err := c.OpenFor(t.Context(), ttl, name)
	check(t, err)
	t.Cleanup(func() { _ = s.Close(t.Context()) })
	return s
}

// cycle acquires and releases a lock, and returns the calls for that.
func cycle(t *testing.T, etcd *observed, s *Session, name string) []call {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	etcd.take()
	g, err := s.Acquire(ctx, name)
	check(t, err)
	check(t, g.Release(ctx))
	return slices.DeleteFunc(etcd.take("Acquire", "Txn"), func(c call) bool { return c.key != name+"/" && c.key != g.Key() })
}

func allAt(calls []call, n *testNode) bool {
	return len(calls) > 0 && !slices.ContainsFunc(calls, func(c call) bool { return c.addr != n.addr })
}

// awaitDirect cycles until a whole cycle goes directly to the leader, which it returns. The client needs no hint if its
// stream to the endpoints happens to reach the leader, so this supplies one.
func awaitDirect(t *testing.T, etcd *observed, nodes []*testNode, s *Session, name string) (leader *testNode) {
	t.Helper()
	eventually(t, "direct calls for "+name, func() bool {
		var id uint64
		leader, id = leaderOf(t, etcd, nodes, name)
		s.c.routes.hints.learn(name+"/", leaderhint.Hint{Leader: id, Span: &leaderhint.Span{}})
		calls := cycle(t, etcd, s, name)
		return allAt(calls, leader) && calls[0].direct
	})
	return leader
}

// dialFollower connects to one node, which does not lead the shard of key at the moment.
func dialFollower(t *testing.T, nodes []*testNode, key string) *observed {
	t.Helper()
	leader, _ := leaderOf(t, dial(t, clientv3.Config{}, nodes...), nodes, key)
	return dial(t, clientv3.Config{}, nodes[(slices.Index(nodes, leader)+1)%len(nodes)])
}

// With oneReplica, the only node that has a shard is its leader.
var oneReplica = []string{"--replication-factor", "1"}

func TestRouting(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, oneReplica...)

	for name, options := range map[string][]grpc.DialOption{"streams": nil, "unary calls": {withoutLockStream(nil)}} {
		t.Run("finds leaders from one endpoint with "+name, func(t *testing.T) {
			etcd := dial(t, clientv3.Config{DialOptions: options}, nodes[0])
			s := open(t, NewRouting(etcd.Client), longTTL, "")
			for _, shard := range []string{"a", "h", "x"} {
				names := 0
				eventually(t, "a new lock to go to the leader of "+shard, func() bool {
					names++
					leader, _ := leaderOf(t, etcd, nodes, shard)
					calls := cycle(t, etcd, s, fmt.Sprint(shard, names))
					return allAt(calls, leader) && allStreamed(calls) == (options == nil)
				})
			}
		})
	}

	t.Run("corrects a stale hint", func(t *testing.T) {
		etcd := dial(t, clientv3.Config{}, nodes...)
		c := NewRouting(etcd.Client)
		s := open(t, c, longTTL, "")
		members, err := etcd.MemberList(t.Context())
		check(t, err)
		eventually(t, "one detour", func() bool {
			leader, id := leaderOf(t, etcd, nodes, "a")
			wrong := members.Members[slices.IndexFunc(members.Members, func(m *pb.Member) bool { return m.ID != id })].ID
			c.routes.hints.learn("a/", leaderhint.Hint{Leader: wrong, Span: &leaderhint.Span{}})
			calls := cycle(t, etcd, s, "a")
			return len(calls) == 2 && calls[0].direct && calls[0].addr != leader.addr && calls[1].direct && calls[1].addr == leader.addr
		})
	})

	t.Run("places and renews a session at its lock", func(t *testing.T) {
		etcd := dialFollower(t, nodes, "h")
		c := NewRouting(etcd.Client)
		shards := shardmap.FirstMap([][]byte{[]byte("g"), []byte("n")})
		for i := range 30 {
			name := []string{"a", "h", "x"}[i%3]
			lease, lock := keys.LeasePosition(int64(open(t, c, longTTL, name).ID())), keys.Position([]byte(name+"/"))
			if got, want := shards.Locate(lease, nil)[0].Shard, shards.Locate(lock, nil)[0].Shard; got != want {
				t.Fatalf("the session for %s is on shard %d, want %d", name, got, want)
			}
		}
		s := open(t, c, 3*time.Second, "h")
		eventually(t, "a direct renewal", func() bool {
			if s.Context().Err() != nil { // the machine has stalled
				s = open(t, c, 3*time.Second, "h")
			}
			leader, _ := leaderOf(t, etcd, nodes, "h")
			<-time.After(100 * time.Millisecond)
			return slices.ContainsFunc(etcd.take("RenewSession"), func(c call) bool { return c.streamed && c.addr == leader.addr })
		})
	})

	t.Run("reports a force-release", func(t *testing.T) {
		etcd := dial(t, clientv3.Config{}, nodes...)
		s := open(t, NewRouting(etcd.Client), longTTL, "x")
		awaitDirect(t, etcd, nodes, s, "x")
		s.c.pollers.Add(1_000_000) // leaves the watch alone to notice
		g, err := s.Acquire(t.Context(), "x")
		check(t, err)
		_, err = etcd.Delete(t.Context(), g.Key())
		check(t, err)
		eventually(t, "ErrTaken", func() bool { return errors.Is(g.Lost(), ErrTaken) })
	})

	t.Run("keeps a namespace", func(t *testing.T) {
		etcd := dial(t, clientv3.Config{}, nodes...)
		etcd.KV, etcd.Watcher = namespace.NewKV(etcd.KV, "ns/"), namespace.NewWatcher(etcd.Watcher, "ns/")
		g, err := open(t, NewRouting(etcd.Client), longTTL, "a").Acquire(t.Context(), "a")
		check(t, err)
		count := func() int64 {
			resp, err := clientv3.NewKV(etcd.Client).Get(t.Context(), "ns/"+g.Key())
			check(t, err)
			return resp.Count
		}
		held := count()
		check(t, g.Release(t.Context()))
		if released := count(); held != 1 || released != 0 {
			t.Errorf("the namespace has %d entries while the lock is held and %d afterwards", held, released)
		}
	})

	t.Run("closes its connections with etcd", func(t *testing.T) {
		etcd := dial(t, clientv3.Config{}, nodes...)
		c := NewRouting(etcd.Client)
		var l *link
		eventually(t, "a link", func() bool {
			_, id := leaderOf(t, etcd, nodes, "a")
			l = c.routes.members.usable(id)
			return l != nil
		})
		_ = etcd.Close()
		eventually(t, "the link to close", func() bool { return l.conn.GetState() == connectivity.Shutdown })
	})
}

func TestRoutingFallsBack(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	etcd := dial(t, clientv3.Config{}, nodes...)
	s := open(t, NewRouting(etcd.Client), longTTL, "a")

	// Other nodes still name a leader that only this client cannot reach.
	leader := awaitDirect(t, etcd, nodes, s, "a")
	leader.proxy.SetPaused(true)
	eventually(t, "the client to avoid the unreachable leader", func() bool {
		return !slices.ContainsFunc(cycle(t, etcd, s, "a"), func(c call) bool { return c.direct && c.addr == "" })
	})
	leader.proxy.SetPaused(false)

	leader = awaitDirect(t, etcd, nodes, s, "a")
	held, err := s.Acquire(t.Context(), "b")
	check(t, err)
	leader.stop()
	rest := slices.DeleteFunc(slices.Clone(nodes), func(n *testNode) bool { return n == leader })
	cycle(t, etcd, s, "a")
	awaitDirect(t, etcd, rest, s, "a")
	check(t, held.Lost())
	check(t, held.Release(t.Context()))
}

func TestRoutingIgnoresAnotherCluster(t *testing.T) {
	t.Parallel()
	other := startCluster(t, 1)[0]
	nodes := startCluster(t, 3, "--advertise-client-urls", "http://"+other.addr)
	etcd := dial(t, clientv3.Config{}, nodes...)
	c := NewRouting(etcd.Client)
	s := open(t, c, longTTL, "a")
	eventually(t, "a failed probe", func() bool {
		_, id := leaderOf(t, etcd, nodes, "a")
		c.routes.hints.learn("a/", leaderhint.Hint{Leader: id})
		if calls := cycle(t, etcd, s, "a"); slices.ContainsFunc(calls, func(c call) bool { return c.addr == other.addr }) {
			t.Fatalf("calls went to the other cluster: %+v", calls)
		}
		c.routes.members.mu.Lock()
		defer c.routes.members.mu.Unlock()
		for _, m := range c.routes.members.byID {
			if m.backoff.Last() > minProbePause {
				return true
			}
		}
		return false
	})
}

func TestDialCallsANodeThatHasTheShard(t *testing.T) {
	t.Parallel()
	for factor, wantHints := range map[string]bool{"1": true, "3": false} {
		nodes := startCluster(t, 3, "--replication-factor", factor)
		c, err := Dial(Config{Endpoints: []string{nodes[0].addr}})
		check(t, err)
		t.Cleanup(func() { _ = c.Close(t.Context()) })
		hinted := func(name string) bool {
			check(t, c.Do(t.Context(), name, func(context.Context, fence.Token) error { return nil }))
			return c.routes.members.usable(c.routes.hints.of(name+"/")) != nil
		}
		eventually(t, "direct calls only if the node lacks a shard", func() bool {
			return slices.ContainsFunc([]string{"a", "h", "x"}, hinted) == wantHints
		})
		if !wantHints && len(c.routes.hints.spans) > 0 {
			t.Errorf("a node with all shards has sent the hints %v", c.routes.hints.spans)
		}
	}
}

func TestAdvertisedAddressGetsNoCredentials(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	var calls atomic.Int64
	stranger := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		method, _ := grpc.Method(stream.Context())
		if path.Base(method) != "Check" || len(metadata.ValueFromIncomingContext(stream.Context(), "token")) > 0 {
			t.Errorf("the stranger got the call %s", method)
		}
		calls.Add(1)
		return rpctypes.ErrGRPCUserEmpty
	}))
	go func() { _ = stranger.Serve(listener) }()
	defer stranger.Stop()
	nodes := startCluster(t, 1, "--advertise-client-urls", "http://"+listener.Addr().String())
	admin := dial(t, clientv3.Config{}, nodes...)
	must := func(_ any, err error) { t.Helper(); check(t, err) }
	must(admin.UserAdd(t.Context(), "root", "secret"))
	must(admin.UserGrantRole(t.Context(), "root", "root"))
	_, id := leaderOf(t, admin, nodes, "a")
	must(admin.AuthEnable(t.Context()))
	c, err := Dial(Config{Endpoints: []string{nodes[0].addr}, Credentials: func(context.Context) (string, string, error) { return "root", "secret", nil }})
	check(t, err)
	defer c.Close(t.Context())
	eventually(t, "two probes", func() bool { return c.routes.members.usable(id) == nil && calls.Load() >= 2 })
}

func TestHintsShowOnlyReadableSpans(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, oneReplica...)
	admin := dial(t, clientv3.Config{}, nodes...)
	ctx := t.Context()
	must := func(_ any, err error) { t.Helper(); check(t, err) }
	for _, user := range []string{"root", "app", "reader"} {
		must(admin.UserAdd(ctx, user, "secret"))
		must(admin.RoleAdd(ctx, user))
		must(admin.UserGrantRole(ctx, user, user))
	}
	must(admin.RoleGrantPermission(ctx, "app", "h", "p", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(admin.RoleGrantPermission(ctx, "reader", "h", "i", clientv3.PermissionType(clientv3.PermRead)))
	must(admin.AuthEnable(ctx))
	root := dial(t, clientv3.Config{Username: "root", Password: "secret"}, nodes...)

	hintAt := func(ctx context.Context, etcd *observed) leaderhint.Hint {
		var trailer metadata.MD
		must(pb.NewKVClient(etcd.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: []byte("h")}, grpc.Trailer(&trailer), grpc.WaitForReady(true)))
		return leaderhint.Parse(trailer)
	}
	for user, want := range map[string]*leaderhint.Span{"root": {Start: "g", End: "n"}, "app": {Start: "h", End: "n"}, "reader": nil} {
		for _, n := range nodes {
			etcd := dial(t, clientv3.Config{Username: user, Password: "secret"}, n)
			if got := hintAt(ctx, etcd); got.Leader != 0 {
				t.Errorf("%s got a hint without asking", user)
			}
			eventually(t, "a hint only from the nodes without the shard", func() bool {
				leader, id := leaderOf(t, root, nodes, "h")
				got := hintAt(leaderhint.Ask(ctx), etcd)
				if got.Leader != 0 && fmt.Sprint(got.Span) != fmt.Sprint(want) {
					t.Fatalf("%s got the span %v, want %v", user, got.Span, want)
				}
				return n == leader && got.Leader == 0 || n != leader && got.Leader == id
			})
		}
	}

	// Direct connections carry the user's credentials.
	app := dial(t, clientv3.Config{Username: "app", Password: "secret"}, nodes...)
	s := open(t, NewRouting(app.Client), longTTL, "h")
	eventually(t, "direct calls", func() bool {
		leader, id := leaderOf(t, root, nodes, "h")
		s.c.routes.hints.learn("h/", leaderhint.Hint{Leader: id, Span: &leaderhint.Span{}})
		calls := cycle(t, app, s, "h")
		return allAt(calls, leader) && calls[0].direct
	})
}

func TestHintCache(t *testing.T) {
	var l hintCache
	span := func(leader uint64, start, end string) leaderhint.Hint {
		return leaderhint.Hint{Leader: leader, Span: &leaderhint.Span{Start: start, End: end}}
	}
	for i, step := range []struct {
		key  string
		hint leaderhint.Hint
		// want are the leaders of "a", "g", "h" and "x".
		want []uint64
	}{
		{"h", span(1, "", ""), []uint64{1, 1, 1, 1}},
		{"h", span(2, "g", "n"), []uint64{0, 2, 2, 0}},
		{"x", span(3, "n", ""), []uint64{0, 2, 2, 3}},
		{"a", span(1, "", "g"), []uint64{1, 2, 2, 3}},
		{"h", leaderhint.Hint{}, []uint64{1, 0, 0, 3}},
		{"h", leaderhint.Hint{Leader: 4}, []uint64{1, 0, 4, 3}},
		{"g", span(5, "z", "a"), []uint64{1, 5, 4, 3}},
		{"a", span(6, "", "n"), []uint64{6, 6, 6, 3}},
	} {
		l.learn(step.key, step.hint)
		if got := []uint64{l.of("a"), l.of("g"), l.of("h"), l.of("x")}; !slices.Equal(got, step.want) {
			t.Fatalf("after step %d the leaders are %v, want %v", i, got, step.want)
		}
	}
	for _, length := range []int{8, 4096} {
		for i := range 2 * maxHints {
			key := fmt.Sprintf("%0*d", length, i)
			l.learn(key, leaderhint.Hint{Leader: 7})
			if l.of(key) != 7 || len(l.spans) > maxHints || l.bytes > maxHintBytes+2*length+1 {
				t.Fatalf("the cache has leader %d, %d spans and %d bytes", l.of(key), len(l.spans), l.bytes)
			}
		}
	}
}

func TestEndpointKeepsTheClientsScheme(t *testing.T) {
	for _, c := range [][3]string{
		{"https://a:1", "http://b:2", "https://b:2"},
		{"http://a:1", "http://b:2", "http://b:2"},
		{"a:1", "http://b:2", "b:2"},
		{"unixs:///a", "http://b:2", "https://b:2"},
		{"a:1", "unix://b:2", ""},
		{"a:1", "::", ""},
	} {
		if got, ok := endpointLike(c[0], c[1]); got != c[2] || ok != (got != "") {
			t.Errorf("endpointLike(%q, %q) = %q, %t, want %q", c[0], c[1], got, ok, c[2])
		}
	}
}
