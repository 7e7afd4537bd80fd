package api

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// twoShards puts positive lease IDs on a healthy shard, and negative ones on a shard that the test controls.
type twoShards struct {
	keyspace.Leases

	// outcomes provides the result of each renewal on the second shard. Closing it repairs that shard.
	outcomes chan error
	renewals atomic.Int64
}

func shardBySign(id int64) uint64 {
	if id < 0 {
		return 2
	}
	return 1
}

func (s *twoShards) LeaseRenew(ctx context.Context, id int64, _ router.AdmitFunc) (*pb.LeaseKeepAliveResponse, error) {
	s.renewals.Add(1)
	if id < 0 {
		select {
		case err := <-s.outcomes:
			if err != nil {
				return nil, err
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return s.Leases.LeaseRenew(ctx, id, nil)
}

func startTwoShards(t *testing.T) (*twoShards, pb.Lease_LeaseKeepAliveClient) {
	t.Helper()
	s := &twoShards{outcomes: make(chan error)}
	r := start(t, func(c *setup) {
		s.Leases, c.Leases, c.Routes.ofLease = c.Leases, s, shardBySign
	})
	return s, keepAliveStream(t, r)
}

// singleRenewals returns a queue that uses no batches for shard 1.
func singleRenewals(share *budget.KeepaliveStream) *renewalQueue {
	q := newRenewalQueue(share)
	q.shards[1] = &renewalLane{singleUntil: time.Now().Add(time.Hour)}
	return q
}

func wantKeepAlive(t *testing.T, stream pb.Lease_LeaseKeepAliveClient, id int64) {
	t.Helper()
	got, err := stream.Recv()
	check(t, err)
	if got.GetID() != id {
		t.Fatalf("got a response for lease %d, want %d", got.GetID(), id)
	}
}

func TestKeepAlivePassesADeadShard(t *testing.T) {
	const leases, repeats = 2 * maxKeepAliveWorkers, 3
	s, stream := startTwoShards(t)
	for range repeats {
		for id := range int64(leases) {
			send(t, stream, -1-id)
		}
	}
	send(t, stream, 1)
	wantKeepAlive(t, stream, 1)

	close(s.outcomes)
	responses := make(map[int64]int)
	for range leases * repeats {
		got, err := stream.Recv()
		check(t, err)
		if responses[got.GetID()]++; responses[got.GetID()] > repeats {
			t.Fatalf("lease %d got more responses than it had keepalives", got.GetID())
		}
	}
	if got, want := s.renewals.Load(), int64(maxKeepAliveWorkers+leases+1); got > want {
		t.Errorf("%d renewals, want at most %d: the queued keepalives of a lease share one", got, want)
	}
}

// With auth enabled, a lease with a key on a dead shard stalls although its owning shard is healthy.
func TestStalledLeaseOccupiesOneWorker(t *testing.T) {
	const repeats = 2 * maxKeepAliveWorkers
	q := singleRenewals(budget.NewKeepalives(4096).Stream(budget.Client{}))
	stalled, _ := q.add(1, 1)
	for range repeats {
		if _, ok := q.add(1, 1); ok {
			t.Fatal("a repeated keepalive took another worker")
		}
	}
	other, ok := q.add(1, 2)
	if !ok || other.id != 2 {
		t.Fatalf("got %+v, want a renewal of the other lease", other)
	}
	if r, ok := q.next(other); ok {
		t.Fatalf("the other lease's worker took %+v", r)
	}
	if r, _ := q.next(stalled); r.id != 1 || r.requests != repeats {
		t.Errorf("got %+v, want one renewal for all repeated keepalives", r)
	}
}

// The client must learn that it should try another node, although this one still serves its other leases.
func TestKeepAliveReportsATimeoutOfOneShard(t *testing.T) {
	s, stream := startTwoShards(t)
	send(t, stream, -1)
	send(t, stream, 1)
	wantKeepAlive(t, stream, 1)
	s.outcomes <- raft.ErrTimeout
	close(s.outcomes) // a second attempt would succeed
	_, err := stream.Recv()
	wantStatus(t, err, codes.Unavailable, "etcdserver: request timed out")
}

func TestKeepAliveResumesAfterAFullQueue(t *testing.T) {
	q := singleRenewals(budget.NewKeepalives(4096).Stream(budget.Client{}))
	var started renewal
	for id := int64(1); !q.full(); id++ {
		if r, ok := q.add(1, id); ok {
			started = r
		}
	}
	if started.id != maxKeepAliveWorkers {
		t.Fatalf("%d renewals started, want %d", started.id, maxKeepAliveWorkers)
	}
	if r, _ := q.next(started); r.id != started.id+1 || q.full() || len(q.room) == 0 {
		t.Errorf("the next lease is %d; full: %t; signals of room: %d", r.id, q.full(), len(q.room))
	}
}

// A client with 200 flooding streams gets one client's share of the workers and of the queue.
func TestKeepAliveStreamsShareTheNodesWorkers(t *testing.T) {
	const workers = 2048
	node := budget.NewKeepalives(workers)
	flood := make([]*renewalQueue, 200)
	for i := range flood {
		flood[i] = singleRenewals(node.Stream(budget.Client{Conn: "neighbour"}))
	}
	for id, read := int64(1), true; read; id++ {
		read = false
		for _, q := range flood {
			if !q.full() {
				q.add(1, id)
				read = true
			}
		}
	}
	busy := 0
	for _, q := range flood {
		busy += q.busy
	}
	if u := node.Usage(); busy > workers || u.Used > u.Limit+int64(len(flood)) || u.Heaviest[0].Client.Conn != "neighbour" {
		t.Errorf("%d workers, usage %+v", busy, u)
	}
	victim := singleRenewals(node.Stream(budget.Client{Conn: "victim"}))
	for id := range int64(maxKeepAliveWorkers) {
		if _, ok := victim.add(1, -1-id); !ok || victim.full() || !node.Pending(-1-id) {
			t.Fatalf("the victim's keepalive %d did not start", id)
		}
	}
	victim.next(renewal{id: -1, lane: victim.shards[1], requests: 1})
	if node.Pending(-1) {
		t.Error("a served keepalive is still pending")
	}
	for _, q := range append(flood, victim) {
		q.close()
	}
	if u := node.Usage(); u.Used != 0 || len(u.Heaviest) != 0 {
		t.Errorf("closed streams left %+v", u)
	}
}
