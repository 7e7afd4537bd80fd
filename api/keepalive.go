package api

import (
	"context"
	"errors"
	"io"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// keepAlive is one LeaseKeepAlive stream. Its handler passes each request to a worker at once, so that a lease
// is renewed when its keepalive has been read, whatever other leases of the stream wait for.
type keepAlive struct {
	service *leaseService
	stream  pb.Lease_LeaseKeepAliveServer
	queue   *renewalQueue

	// work passes renewals to idle workers; it has no buffer.
	work chan renewal
	// failed receives the first error of a worker.
	failed  chan error
	workers sync.WaitGroup

	// sendMu is held to send: gRPC allows one sender at a time.
	sendMu sync.Mutex
}

func newKeepAlive(s *leaseService, stream pb.Lease_LeaseKeepAliveServer) *keepAlive {
	return &keepAlive{
		service: s,
		stream:  stream,
		queue:   newRenewalQueue(),
		work:    make(chan renewal),
		failed:  make(chan error, 1),
	}
}

// run serves the stream until the client ends it, a renewal fails or the stream's
// context ends. It returns when the last worker has.
func (k *keepAlive) run() error {
	ctx, cancel := context.WithCancel(k.stream.Context())
	defer k.workers.Wait()
	defer cancel()

	in := receive(k.service.streams, k.stream.Recv)
	defer in.close()
	for {
		requests := in.requests
		if k.queue.full() {
			requests = nil
		}
		select {
		case r := <-requests:
			k.start(ctx, r.GetID())
		case <-k.queue.room:
		case err := <-in.ended:
			return k.finish(err)
		case err := <-k.failed:
			return err
		case <-ctx.Done():
			return endOf(ctx)
		}
	}
}

// start queues a keepalive, and gives its shard another worker if the bounds allow that.
func (k *keepAlive) start(ctx context.Context, id int64) {
	r, ok := k.queue.add(k.service.shardOf(id), id)
	switch {
	case !ok:
	case k.queue.claimIdle():
		select {
		case k.work <- r:
		case <-ctx.Done():
		}
	default:
		k.workers.Go(func() { k.serve(ctx, r) })
	}
}

// finish answers what was read before the client ended its side.
func (k *keepAlive) finish(err error) error {
	if !errors.Is(err, io.EOF) {
		return toStatus(err)
	}
	close(k.work)
	k.workers.Wait()
	select {
	case err := <-k.failed:
		return err
	default:
		return nil
	}
}

// serve is a worker. It starts with r, continues with the queue of that shard, and then waits for more work.
func (k *keepAlive) serve(ctx context.Context, r renewal) {
	for ok := true; ok; {
		if err := k.answer(ctx, r); err != nil {
			select {
			case k.failed <- err:
			default:
			}
			return
		}
		if r, ok = k.queue.next(r); ok {
			continue
		}
		select {
		case r, ok = <-k.work:
		case <-ctx.Done():
		}
	}
}

// answer renews a lease and sends one response for each of its keepalives. An error ends the stream, even if
// only one shard is unavailable: this node cannot know whether another one reaches that shard.
func (k *keepAlive) answer(ctx context.Context, r renewal) error {
	// The header is from before the renewal, so the response proves that the lease lived at its revision.
	header := k.service.headers.current()
	resp, err := k.service.renew(ctx, r.id)
	if err != nil {
		return orNoLeader(k.service.headers.cluster, err)
	}
	resp.Header = header
	k.sendMu.Lock()
	defer k.sendMu.Unlock()
	for range r.requests {
		if err := k.stream.Send(resp); err != nil {
			return err
		}
	}
	return nil
}
