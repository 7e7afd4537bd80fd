package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// withoutLockStream makes the servers reject lock streams, as etcd does, while refuse is nil or set.
func withoutLockStream(refuse *atomic.Bool) grpc.DialOption {
	return grpc.WithChainStreamInterceptor(func(
		ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		if method == latchkeyv1.LockStream_Open_FullMethodName && (refuse == nil || refuse.Load()) {
			return nil, status.Error(codes.Unimplemented, "unknown service latchkey.v1.LockStream")
		}
		return open(ctx, d, cc, method, opts...)
	})
}

// observedStream records the calls of a lock stream under the names of their unary methods.
type observedStream struct {
	grpc.ClientStream

	o      *observed
	direct bool
	calls  map[uint64]*call
}

func (s *observedStream) SendMsg(m any) error {
	batch, _ := m.(*latchkeyv1.CallBatch)
	s.o.mu.Lock()
	for _, c := range batch.GetCalls() {
		started := &call{method: "RenewSession", direct: s.direct, streamed: true}
		switch {
		case c.GetAcquire() != nil:
			started.method, started.key = "Acquire", c.GetAcquire().GetLockKey()+"/"
		case c.GetRemove() != nil:
			started.method, started.key = "Txn", string(c.GetRemove().GetKey())
		case c.GetMonitor() != nil:
			started.method = "Monitor"
		}
		s.calls[c.GetId()], s.o.calls = started, append(s.o.calls, started)
	}
	s.o.mu.Unlock()
	return s.ClientStream.SendMsg(m)
}

func (s *observedStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	batch, ok := m.(*latchkeyv1.ResultBatch)
	if err != nil || !ok {
		return err
	}
	p, _ := peer.FromContext(s.Context())
	addr := p.Addr.String()
	if hook := s.o.received.Load(); hook != nil {
		(*hook)(s.Context(), addr, batch)
	}
	s.o.mu.Lock()
	defer s.o.mu.Unlock()
	for _, id := range batch.GetWaiting() {
		s.o.waiting[s.calls[id]] = addr
	}
	for _, r := range batch.GetResults() {
		if delete(s.o.waiting, s.calls[r.GetId()]); r.GetError() == nil {
			s.calls[r.GetId()].addr = addr
		}
	}
	if batch.GetHeartbeat() != nil {
		s.o.heartbeats.Add(1)
	}
	return nil
}

// awaitWaiting waits until n calls wait on streams to other nodes than except, and returns one of those nodes.
func (o *observed) awaitWaiting(t *testing.T, n int, except string) (node string) {
	t.Helper()
	eventually(t, fmt.Sprint(n, " waiting calls"), func() bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		count := 0
		for _, addr := range o.waiting {
			if addr != except {
				count, node = count+1, addr
			}
		}
		return count >= n
	})
	return node
}

// awaitQuiet waits for three heartbeats in a row without a call, which takes longer than any poll.
func (o *observed) awaitQuiet(t *testing.T, c *Client) {
	t.Helper()
	since := o.heartbeats.Load()
	eventually(t, "a time without calls", func() bool {
		if len(o.take("Range", "Acquire", "Monitor")) > 0 || c.pollers.Load() > 0 {
			since = o.heartbeats.Load()
		}
		return o.heartbeats.Load() >= since+3
	})
}

func TestNothingPolls(t *testing.T) {
	t.Parallel()
	const locks = 150
	etcd := dial(t, clientv3.Config{}, startCluster(t, 1, "--max-concurrent-streams", "128")...)
	c := New(etcd.Client)
	holder, waiter := open(t, c, longTTL, ""), open(t, c, longTTL, "")
	var waiters errgroup.Group
	leader, err := holder.Campaign(t.Context(), "election", "")
	check(t, err)
	waiters.Go(func() error { _, err := waiter.Campaign(t.Context(), "election", ""); return err })
	grants := []*Grant{leader}
	for i := range locks {
		g, err := holder.Acquire(t.Context(), fmt.Sprint(i))
		check(t, err)
		grants = append(grants, g)
		waiters.Go(func() error { _, err := waiter.Acquire(t.Context(), g.Name()); return err })
	}
	etcd.awaitWaiting(t, 2*locks+3, "")
	etcd.awaitQuiet(t, c)

	_, err = etcd.Delete(t.Context(), grants[1].Key())
	check(t, err)
	eventually(t, "ErrTaken", func() bool { return errors.Is(grants[1].Lost(), ErrTaken) })
	check(t, each(grants, func(g *Grant) error { return g.Release(t.Context()) }))
	check(t, waiters.Wait())
}

func TestStreamMoves(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(context.Context, *latchkeyv1.ResultBatch){
		"silent": func(ctx context.Context, _ *latchkeyv1.ResultBatch) { <-ctx.Done() },
		"lagging": func(_ context.Context, b *latchkeyv1.ResultBatch) {
			if b.Results = nil; b.Heartbeat != nil {
				b.Heartbeat.Lagging = [][]byte{[]byte("a/")}
			}
		},
		"stopped": nil,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := startCluster(t, 3)
			etcd := dial(t, clientv3.Config{}, nodes...)
			c := New(etcd.Client)
			_, handOff := contend(t, c)
			bad := etcd.awaitWaiting(t, 2, "")
			if fault == nil {
				nodes[slices.IndexFunc(nodes, func(n *testNode) bool { return n.addr == bad })].stop()
			} else {
				etcd.received.Store(new(func(ctx context.Context, addr string, b *latchkeyv1.ResultBatch) {
					if addr == bad {
						fault(ctx, b)
					}
				}))
			}
			etcd.awaitWaiting(t, 2, bad)
			etcd.awaitQuiet(t, c)
			handOff()
		})
	}
}

func TestWaitersJoinAStreamAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	var old atomic.Bool
	old.Store(true)
	etcd := dial(t, clientv3.Config{DialOptions: []grpc.DialOption{withoutLockStream(&old)}}, startCluster(t, 1)...)
	c := New(etcd.Client)
	_, handOff := contend(t, c)
	old.Store(false)
	etcd.awaitWaiting(t, 2, "")
	etcd.awaitQuiet(t, c)
	handOff()
}

func allStreamed(calls []call) bool {
	return len(calls) == 2 && !slices.ContainsFunc(calls, func(c call) bool { return !c.streamed })
}

func TestStreamOutlivesItsToken(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 1)
	admin, ctx := dial(t, clientv3.Config{}, nodes...), t.Context()
	must := func(_ any, err error) { t.Helper(); check(t, err) }
	must(admin.UserAdd(ctx, "root", "secret"))
	must(admin.UserGrantRole(ctx, "root", "root"))
	must(admin.AuthEnable(ctx))
	etcd := dial(t, clientv3.Config{Username: "root", Password: "secret"}, nodes...)
	s, handOff := contend(t, New(etcd.Client))
	held, err := s.Acquire(ctx, "c")
	check(t, err)
	etcd.awaitWaiting(t, 3, "")

	must(etcd.UserChangePassword(ctx, "root", "secret")) // revokes its tokens
	eventually(t, "a new stream", func() bool { return allStreamed(cycle(t, etcd, s, "b")) })
	handOff()
	check(t, held.Lost())
	must(etcd.Delete(ctx, held.Key()))
	eventually(t, "ErrTaken", func() bool { return errors.Is(held.Lost(), ErrTaken) })
}

func TestCallsThatStayUnary(t *testing.T) {
	t.Parallel()
	etcd := dial(t, clientv3.Config{}, startCluster(t, 1)...)
	s := open(t, New(etcd.Client), longTTL, "")
	eventually(t, "a stream", func() bool { return allStreamed(cycle(t, etcd, s, "a")) })
	_, err := s.Acquire(metadata.AppendToOutgoingContext(t.Context(), "tenant", "billing"), "a")
	check(t, err)
	if _, err := s.Acquire(t.Context(), strings.Repeat("n", 100_000)); status.Code(err) != codes.InvalidArgument {
		t.Errorf("a huge name: %v", err)
	}
	if calls := etcd.take("Acquire"); slices.ContainsFunc(calls, func(c call) bool { return c.streamed }) {
		t.Error("a call with metadata, or an oversized one, went on the stream")
	}
}

func TestAcquireSkipsRenewal(t *testing.T) {
	t.Parallel()
	etcd := dial(t, clientv3.Config{}, startCluster(t, 1)...)
	s, locks := open(t, New(etcd.Client), longTTL, ""), latchkeyv1.NewLocksClient(etcd.ActiveConnection())
	for name, ttl := range map[string]int64{"renewed": longTTL.Milliseconds(), "skipped": 0} {
		resp, err := locks.Acquire(t.Context(), &latchkeyv1.AcquireRequest{LockKey: name, SessionId: int64(s.id), SkipRenewal: ttl == 0})
		check(t, err)
		if g := resp.GetGrants()[0]; g.GetLeaseTimeMs() != ttl || g.GetExpiresAtEpochMs() > 0 != (ttl > 0) {
			t.Errorf("%v, want a TTL of %d ms", g, ttl)
		}
	}
	check(t, s.Close(t.Context()))
	for code, r := range map[codes.Code]*latchkeyv1.AcquireRequest{
		codes.InvalidArgument: {LeaseTimeMs: 5000}, codes.FailedPrecondition: {SessionId: int64(s.id)},
	} {
		r.LockKey, r.SkipRenewal = "a", true
		if _, err := locks.Acquire(t.Context(), r); status.Code(err) != code {
			t.Errorf("%v: %v, want %v", r, err, code)
		}
	}
}

func TestRoutingClientsShareAStream(t *testing.T) {
	t.Parallel()
	etcd := dial(t, clientv3.Config{}, startCluster(t, 1, "--max-concurrent-streams", "8")...)
	for range 16 {
		cycle(t, etcd, open(t, NewRouting(etcd.Client), longTTL, ""), "a")
	}
}

func TestAcquireLeavesAnOverloadedStream(t *testing.T) {
	t.Parallel()
	etcd := dial(t, clientv3.Config{}, startCluster(t, 1)...)
	refusal, err := proto.Marshal(status.Convert(rpctypes.ErrGRPCRequestTooManyRequests).Proto())
	check(t, err)
	etcd.received.Store(new(func(_ context.Context, _ string, b *latchkeyv1.ResultBatch) {
		for _, r := range b.GetResults() {
			r.Response = &latchkeyv1.CallResult_Error{Error: refusal}
		}
	}))
	cycle(t, etcd, open(t, New(etcd.Client), longTTL, ""), "a")
}
