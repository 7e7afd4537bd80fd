package api

import (
	"context"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// burstLeases takes a millisecond for each call. Its batches decline every hundredth lease, and time out for negative IDs.
type burstLeases struct {
	keyspace.Leases

	singles, batches, timeouts atomic.Int64
}

func (s *burstLeases) LeaseRenew(_ context.Context, id int64, _ router.AdmitFunc) (*pb.LeaseKeepAliveResponse, error) {
	s.singles.Add(1)
	time.Sleep(time.Millisecond)
	return &pb.LeaseKeepAliveResponse{ID: id, TTL: 10}, nil
}

func (s *burstLeases) LeaseRenewBatch(ctx context.Context, ids []int64) []int64 {
	if ids[0] < 0 {
		s.timeouts.Add(1)
		<-ctx.Done()
		return nil
	}
	s.batches.Add(1)
	time.Sleep(time.Millisecond)
	ttls := make([]int64, len(ids))
	for i, id := range ids {
		if id%100 != 0 {
			ttls[i] = 10
		}
	}
	return ttls
}

// bufferedKeepAlives serves a stream whose responses never block, and closes its input when requests is closed.
type bufferedKeepAlives struct {
	serverEnd

	requests  chan int64
	responses chan *pb.LeaseKeepAliveResponse
}

func (b *bufferedKeepAlives) Recv() (*pb.LeaseKeepAliveRequest, error) {
	if id, ok := <-b.requests; ok {
		return &pb.LeaseKeepAliveRequest{ID: id}, nil
	}
	return nil, io.EOF
}

// renewAll sends keepalives on one stream, with a pause after each, and checks that each gets one response.
func (p *pipedLeases) renewAll(t *testing.T, ids []int64, pause time.Duration) {
	t.Helper()
	b := &bufferedKeepAlives{requests: make(chan int64), responses: make(chan *pb.LeaseKeepAliveResponse, 2*len(ids))}
	b.ctx, b.out = t.Context(), b.responses
	go func() {
		defer close(b.requests)
		for _, id := range ids {
			b.requests <- id
			time.Sleep(pause)
		}
	}()
	check(t, p.service.LeaseKeepAlive(b))
	close(b.responses)
	var got []int64
	for r := range b.responses {
		if r.GetTTL() != 10 || r.GetHeader() == nil {
			t.Fatalf("got the response %v", r)
		}
		got = append(got, r.GetID())
	}
	if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(ids))) {
		t.Errorf("%d responses do not match %d keepalives", len(got), len(ids))
	}
}

func leaseIDs(n, sign int64) (ids []int64) {
	for id := range n {
		ids = append(ids, sign*(id+1))
	}
	return ids
}

func TestKeepAliveBurstIsRenewedInBatches(t *testing.T) {
	const leases = 5000
	n := newNode(t)
	synctest.Test(t, func(t *testing.T) {
		s := new(burstLeases)
		n.pipeLeases(t, s).renewAll(t, leaseIDs(leases, 1), 0)
		if s.singles.Load() != burstRenewals+leases/100 || s.batches.Load() != leases/maxKeepAliveBatch+1 {
			t.Errorf("%d single renewals and %d batches", s.singles.Load(), s.batches.Load())
		}
	})
}

// The repeats find their leases gathered, in a batch, declined and renewed.
func TestRepeatedKeepAlivesOfABurstGetOneResponseEach(t *testing.T) {
	n := newNode(t)
	synctest.Test(t, func(t *testing.T) {
		ids := slices.Concat(leaseIDs(200, 1), leaseIDs(50, -1))
		n.pipeLeases(t, new(burstLeases)).renewAll(t, slices.Repeat(ids, 100), 3*time.Microsecond)
	})
}

func TestSpacedKeepAlivesWaitForNoBatch(t *testing.T) {
	n := newNode(t)
	synctest.Test(t, func(t *testing.T) {
		s := new(burstLeases)
		n.pipeLeases(t, s).renewAll(t, leaseIDs(100, 1), time.Millisecond/4)
		if s.batches.Load() != 0 {
			t.Errorf("%d batches", s.batches.Load())
		}
	})
}

// A shard that is too slow for batches costs its leases one timeout, however many batches they would fill.
func TestSlowBatchDelaysKeepAlivesOnce(t *testing.T) {
	n := newNode(t)
	synctest.Test(t, func(t *testing.T) {
		s, began := new(burstLeases), time.Now()
		n.pipeLeases(t, s).renewAll(t, leaseIDs(5000, -1), 20*time.Microsecond)
		if took := time.Since(began); s.timeouts.Load() != 1 || took > 102*time.Millisecond {
			t.Errorf("%d batches timed out, and 100 ms of keepalives took %v", s.timeouts.Load(), took)
		}
	})
}
