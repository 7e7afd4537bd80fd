package api

import (
	"context"
	"errors"
	"io"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/router"
)

// clientv3 sends keepalives in bursts, half a second apart, and waits another half second before it reopens a stream. A
// short lease may not survive both pauses. So after a timeout, the server serves one more burst before it ends the stream.
const (
	// shortTTL is the TTL, in seconds, up to which a lease risks expiring while clientv3 reopens its stream.
	shortTTL = 2
	// A stream that has timed out waits up to maxBurstWait for the client's next keepalives, serves them for burstTime, and ends.
	maxBurstWait = 600 * time.Millisecond
	burstTime    = 100 * time.Millisecond
)

// repeatsPerYield is how many repeated keepalives a stream reads before it yields the processor. They never block, so
// each flooded stream would otherwise take a whole time slice of 10 ms.
const repeatsPerYield = 32

// errRequeued aborts a renewal that was moved to another lane's queue. A worker of that lane retries it.
var errRequeued = errors.New("the renewal was queued again")

// keepAlive is one LeaseKeepAlive stream. Its reader passes each request to a worker at once, so that a lease
// is renewed when its keepalive has been read, whatever other leases of the stream wait for. The requests of a
// burst are renewed in batches (keepalive_batch.go).
type keepAlive struct {
	service *leaseService
	stream  pb.Lease_LeaseKeepAliveServer
	queue   *renewalQueue

	// startMu is held while the reader starts a renewal. It starts none after the context has ended.
	startMu sync.Mutex
	// arrived, of capacity 1, signals that the reader has started a renewal.
	arrived chan struct{}
	// work passes renewals to idle workers; it has no buffer.
	work chan renewal
	// failed receives the first error of a worker.
	failed  chan error
	workers sync.WaitGroup
	// short is set once the stream has renewed a lease whose TTL is at most shortTTL seconds.
	short atomic.Bool

	// sendMu is held to send: gRPC allows one sender at a time.
	sendMu sync.Mutex
}

func newKeepAlive(s *leaseService, stream pb.Lease_LeaseKeepAliveServer) *keepAlive {
	return &keepAlive{
		service: s,
		stream:  stream,
		queue:   newRenewalQueue(s.keepalives.Stream(budget.ClientOf(stream.Context()))),
		arrived: make(chan struct{}, 1),
		work:    make(chan renewal),
		failed:  make(chan error, 1),
	}
}

// run serves the stream until the client closes it, a renewal fails or the context ends. It waits for all workers.
func (k *keepAlive) run() error {
	ctx, cancel := context.WithCancel(k.stream.Context())
	defer k.queue.close()
	defer func() {
		cancel()
		// The reader outlives the handler, so wait until it can start no more workers.
		k.startMu.Lock()
		defer k.startMu.Unlock()
		k.workers.Wait()
	}()

	ended := make(chan error, 1)
	k.service.streams.readers.Go(func() { ended <- k.read(ctx) })
	if requiresLeader(ctx) {
		var watching sync.WaitGroup
		defer watching.Wait()
		defer cancel()
		watching.Go(func() { k.fail(k.awaitLeaderLoss(ctx)) })
	}
	var err error
	select {
	case err = <-ended:
		if errors.Is(err, io.EOF) {
			return k.finish()
		}
	case err = <-k.failed:
	case <-ctx.Done():
		err = apierr.EndOf(ctx)
	}
	if apierr.TimedOut(err) && k.short.Load() {
		k.awaitLastBurst(ctx)
	}
	return err
}

// read starts renewals until the stream ends. It returns io.EOF if the client has closed its side.
func (k *keepAlive) read(ctx context.Context) error {
	for {
		r, err := k.stream.Recv()
		if errors.Is(err, io.EOF) {
			return err
		}
		if err != nil {
			return apierr.Status(err)
		}
		for ctx.Err() == nil && k.queue.full() {
			select {
			case <-k.queue.room:
			case <-ctx.Done():
			}
		}
		if ctx.Err() != nil {
			return apierr.EndOf(ctx)
		}
		k.start(ctx, r.GetID())
		select {
		case k.arrived <- struct{}{}:
		default:
		}
		if k.queue.repeats >= repeatsPerYield {
			k.queue.repeats = 0
			runtime.Gosched()
		}
	}
}

// awaitLastBurst waits while the reader serves the client's next burst of keepalives.
func (k *keepAlive) awaitLastBurst(ctx context.Context) {
	select {
	case <-k.arrived: // of an earlier burst
	default:
	}
	select {
	case <-k.arrived:
		timing.Sleep(ctx, burstTime)
	case <-time.After(maxBurstWait):
	case <-ctx.Done():
	}
}

// fail ends the stream with an error, unless there is an earlier one.
func (k *keepAlive) fail(err error) {
	select {
	case k.failed <- err:
	default:
	}
}

// start queues a keepalive, and gives its shard another worker if the bounds allow that.
func (k *keepAlive) start(ctx context.Context, id int64) {
	k.startMu.Lock()
	defer k.startMu.Unlock()
	if ctx.Err() != nil {
		return
	}
	r, ok := k.queue.add(k.service.routes.ShardOfLease(id), id)
	switch {
	case !ok:
	case r.batches:
		k.workers.Go(func() { k.serveBatches(ctx, r.lane) })
	case k.queue.claimIdle():
		select {
		case k.work <- r:
		case <-ctx.Done():
		}
	default:
		k.workers.Go(func() { k.serve(ctx, r) })
	}
}

// finish waits for the pending renewals after the client has closed its side of the stream.
func (k *keepAlive) finish() error {
	close(k.work)
	k.workers.Wait()
	select {
	case err := <-k.failed:
		return err
	default:
		return nil
	}
}

// serve is a worker. It starts with r, continues with the queue of its lane, and then waits for more work.
func (k *keepAlive) serve(ctx context.Context, r renewal) {
	admit := func(shards []uint64) error {
		if successor, ok := k.queue.move(&r, shards); ok {
			k.workers.Go(func() { k.serve(ctx, successor) })
		}
		if r.requests == 0 {
			return errRequeued
		}
		return nil
	}
	for ok := true; ok; {
		if err := k.renew(ctx, r, admit); err != nil && r.requests > 0 {
			k.fail(err)
			return
		}
		if r, ok = k.queue.next(r); ok {
			continue
		}
		if !k.queue.rest() {
			return
		}
		select {
		case r, ok = <-k.work:
		case <-ctx.Done():
		}
	}
}

// renew renews a lease and sends one response for each of its keepalives. An error ends the stream, even if
// only one shard is unavailable: this node cannot know whether another one reaches that shard.
func (k *keepAlive) renew(ctx context.Context, r renewal, admit router.AdmitFunc) error {
	// The header predates the renewal, so the lease is known to have been alive at its revision.
	header := k.service.keyspace.Headers.Current()
	resp, err := k.service.keyspace.LeaseRenew(ctx, r.id, admit)
	switch {
	case err != nil && k.service.routes.KnowsDataLeader():
		return apierr.Status(err)
	case err != nil:
		return apierr.OrNoLeader(k.service.cluster.Leader(), err)
	}
	resp.Header = header
	return k.respond(r, resp)
}

// respond sends resp once for each keepalive of a renewal.
func (k *keepAlive) respond(r renewal, resp *pb.LeaseKeepAliveResponse) error {
	if resp.TTL > 0 && resp.TTL <= shortTTL {
		k.short.Store(true)
	}
	if repeats := r.requests - 1; repeats > 0 {
		k.queue.addUnsent(repeats)
		defer k.queue.addUnsent(-repeats)
	}
	k.sendMu.Lock()
	defer k.sendMu.Unlock()
	for range r.requests {
		if err := k.stream.Send(resp); err != nil {
			return err
		}
	}
	return nil
}
