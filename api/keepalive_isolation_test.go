package api

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// keysElsewhere has one shard own all leases. Their keys are on the shards of twoShards.
type keysElsewhere struct{ keyspace.Leases }

func (s keysElsewhere) LeaseRenew(ctx context.Context, id int64, admit router.AdmitFunc) (*pb.LeaseKeepAliveResponse, error) {
	if err := admit([]uint64{0, shardBySign(id)}); err != nil {
		return nil, err
	}
	return s.Leases.LeaseRenew(ctx, id, nil)
}

func TestKeepAlivePassesLeasesWithKeysOnADeadShard(t *testing.T) {
	const leases, repeats = 3 * maxKeepAliveWorkers, 2
	s := &twoShards{outcomes: make(chan error)}
	stream := keepAliveStream(t, start(t, func(c *setup) { s.Leases, c.Leases = c.Leases, keysElsewhere{s} }))
	for i := range int64(leases * repeats) {
		send(t, stream, -1-i%leases)
	}
	send(t, stream, 1)
	wantKeepAlive(t, stream, 1)
	if n := s.renewals.Load(); n > maxKeepAliveWorkers+1 {
		t.Errorf("%d renewals are in flight", n)
	}
	close(s.outcomes)
	responses := make(map[int64]int)
	for range leases * repeats {
		got, err := stream.Recv()
		check(t, err)
		if responses[got.GetID()]++; responses[got.GetID()] > repeats {
			t.Fatalf("lease %d got more responses than it had keepalives", got.GetID())
		}
	}
}

// ledShards knows a data leader until it is isolated.
type ledShards struct {
	twoShards

	isolated atomic.Bool
}

func TestKeepAliveRequiresOnlyADataLeader(t *testing.T) {
	s := new(ledShards)
	r := start(t, func(c *setup) {
		c.Routes.knowsDataLeader = func() bool { return !s.isolated.Load() }
		s.Leases, c.Leases, c.Routes.ofLease, c.ElectionTimeout = c.Leases, s, shardBySign, 200*time.Millisecond
	})
	open := func() pb.Lease_LeaseKeepAliveClient {
		stream, err := r.lease.LeaseKeepAlive(requireLeader(t.Context()))
		check(t, err)
		return stream
	}
	renew := func(stream pb.Lease_LeaseKeepAliveClient) {
		send(t, stream, 1)
		wantKeepAlive(t, stream, 1)
	}
	old := open()
	renew(old)
	watch, err := r.watch.Watch(requireLeader(t.Context()))
	check(t, err)
	(&watcher{t, watch}).create(&pb.WatchCreateRequest{Key: []byte("k")}, 0, 1)

	r.leader.Store(0)
	_, err = watch.Recv()
	wantStatus(t, err, codes.Unavailable, "etcdserver: no leader")
	renew(old)
	late := open()
	renew(late)

	send(t, late, -1) // another node may reach this shard
	_, err = late.Recv()
	wantStatus(t, err, codes.Unavailable, "etcdserver: request timed out")

	s.isolated.Store(true)
	for _, stream := range []pb.Lease_LeaseKeepAliveClient{old, open()} {
		_, err = stream.Recv()
		wantStatus(t, err, codes.Unavailable, "etcdserver: no leader")
	}
}

// shortLeases renews positive IDs and measures the longest pause between renewals. Negative IDs time out.
type shortLeases struct {
	keyspace.Leases

	ttl     int64
	timeout time.Duration

	mu      sync.Mutex
	last    time.Time
	longest time.Duration
}

func (s *shortLeases) LeaseRenew(ctx context.Context, id int64, _ router.AdmitFunc) (*pb.LeaseKeepAliveResponse, error) {
	if id < 0 {
		select {
		case <-time.After(s.timeout):
		case <-ctx.Done():
		}
		return nil, raft.ErrTimeout
	}
	s.note()
	return &pb.LeaseKeepAliveResponse{ID: id, TTL: s.ttl}, nil
}

func (s *shortLeases) note() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.longest, s.last = max(s.longest, time.Since(s.last)), time.Now()
	return s.longest
}

// pipeEnd is one side of a stream without a network, for fake time.
type pipeEnd[In, Out any] struct {
	ctx context.Context
	in  <-chan *In
	out chan<- *Out
}

func (p pipeEnd[In, Out]) Recv() (*In, error) {
	select {
	case m := <-p.in:
		return m, nil
	case <-p.ctx.Done():
		return nil, context.Cause(p.ctx)
	}
}

func (p pipeEnd[In, Out]) Send(m *Out) error {
	select {
	case p.out <- m:
		return nil
	case <-p.ctx.Done():
		return context.Cause(p.ctx)
	}
}

type clientEnd struct {
	grpc.ClientStream
	pipeEnd[pb.LeaseKeepAliveResponse, pb.LeaseKeepAliveRequest]
}

func (e clientEnd) Context() context.Context { return e.ctx }

type serverEnd struct {
	grpc.ServerStream
	pipeEnd[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]
}

func (e serverEnd) Context() context.Context { return e.ctx }

// pipedLeases connects clientv3 to a service, and counts the streams that time out.
type pipedLeases struct {
	pb.LeaseClient

	service  pb.LeaseServer
	timeouts atomic.Int64
}

func (n *node) pipeLeases(t *testing.T, leases keyspace.Leases) *pipedLeases {
	t.Helper()
	return &pipedLeases{service: n.services(t, func(c *setup) {
		c.Leases, c.Routes = leases, routes{ofLease: shardBySign, knowsDataLeader: func() bool { return true }}
		c.Budgets.Keepalives = budget.NewKeepalives(maxKeepAliveWorkers)
	}).lease}
}

func (p *pipedLeases) LeaseKeepAlive(ctx context.Context, _ ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	md, _ := metadata.FromOutgoingContext(ctx)
	ctx, end := context.WithCancelCause(metadata.NewIncomingContext(ctx, md))
	requests, responses := make(chan *pb.LeaseKeepAliveRequest), make(chan *pb.LeaseKeepAliveResponse)
	var client clientEnd
	var server serverEnd
	client.ctx, client.in, client.out = ctx, responses, requests
	server.ctx, server.in, server.out = ctx, requests, responses
	go func() {
		err := p.service.LeaseKeepAlive(server)
		if errors.Is(err, rpctypes.ErrGRPCTimeout) {
			p.timeouts.Add(1)
		}
		end(err)
	}()
	return client, nil
}

// A dead shard ends clientv3's stream again and again, just before a healthy lease's keepalive is due.
func TestShortLeasesSurviveOnAStreamWithADeadShard(t *testing.T) {
	for _, run := range []struct {
		ttl          int64
		systemLeader uint64
	}{{1, testMember}, {2, testMember}, {3, testMember}, {1, 0}, {2, 0}, {3, 0}} {
		n := newNode(t)
		n.leader.Store(run.systemLeader)
		synctest.Test(t, func(t *testing.T) {
			s := &shortLeases{ttl: run.ttl, timeout: 7*time.Second - time.Millisecond, last: time.Now()}
			remote := n.pipeLeases(t, s)
			client := clientv3.NewLeaseFromLeaseClient(remote, clientv3.NewCtxClient(t.Context(), clientv3.WithZapLogger(zap.NewNop())), time.Hour)
			defer client.Close()
			for _, id := range []clientv3.LeaseID{1, -1} {
				_, err := client.KeepAlive(clientv3.WithRequireLeader(t.Context()), id)
				check(t, err)
			}
			time.Sleep(time.Minute)
			if pause, limit := s.note(), time.Duration(run.ttl)*700*time.Millisecond; pause > limit || remote.timeouts.Load() < 5 {
				t.Errorf("%+v: the longest pause was %v, want at most %v; %d streams timed out", run, pause, limit, remote.timeouts.Load())
			}
		})
	}
}

// A client that repeats keepalives faster than it reads the responses is not read, and then gets all of them.
func TestUnsentResponsesPauseAKeepAliveStream(t *testing.T) {
	n := newNode(t)
	synctest.Test(t, func(t *testing.T) {
		const keepalives = 100
		remote := n.pipeLeases(t, &shortLeases{ttl: 10})
		stream, err := remote.LeaseKeepAlive(t.Context())
		check(t, err)
		for range keepalives {
			send(t, stream, 1)
		}
		synctest.Wait()
		wantKeepAlive(t, stream, 1)
		time.Sleep(time.Second)
		var read atomic.Int64
		go func() {
			for read.Load() < keepalives && stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}) == nil {
				read.Add(1)
			}
		}()
		synctest.Wait()
		if read.Load() > 2 {
			t.Errorf("the server read %d more keepalives", read.Load())
		}
		for range 2*keepalives - 1 {
			wantKeepAlive(t, stream, 1)
		}
	})
}
