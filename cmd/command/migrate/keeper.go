package migrate

import (
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// stall is how long a window of renewals may take.
	stall = 2 * time.Second
	// window renewals and their responses fit into gRPC's buffers, so one goroutine can send them all before it receives.
	window = 512
)

// renewal is a lease's last confirmed renewal, or zero.
type renewal struct {
	sent time.Time
	ttl  time.Duration
}

// keeper renews the leases of the old cluster. Unlike clientv3, it knows until when each is certain to live.
type keeper struct {
	client *clientv3.Client

	// busy is a lock that is held for a whole round of renewals. Waiting for a mutex would stop the simulator's clock.
	busy   chan struct{}
	leases map[int64]renewal
	// stream outlasts the rounds, because a client with a password logs in for each new one.
	stream pb.Lease_LeaseKeepAliveClient
	cancel context.CancelFunc
}

func newKeeper(client *clientv3.Client) *keeper {
	return &keeper{client: client, busy: make(chan struct{}, 1)}
}

// adopt replaces the set of leases.
func (k *keeper) adopt(list []clientv3.LeaseStatus) {
	k.busy <- struct{}{}
	defer func() { <-k.busy }()
	leases := make(map[int64]renewal, len(list))
	for _, l := range list {
		leases[int64(l.ID)] = k.leases[int64(l.ID)]
	}
	k.leases = leases
}

// close ends the stream. It must not run concurrently with renew.
func (k *keeper) close() {
	if k.cancel != nil {
		k.cancel()
	}
	k.stream, k.cancel = nil, nil
}

// renew renews the leases that have used a tenth of their TTL. The next round retries after a failure.
func (k *keeper) renew(ctx context.Context) {
	k.busy <- struct{}{}
	defer func() { <-k.busy }()
	var due []int64
	for id, last := range k.leases {
		if time.Since(last.sent) > last.ttl/10 {
			due = append(due, id)
		}
	}
	for ids := range slices.Chunk(due, window) {
		if answered, err := k.exchange(ctx, ids); err != nil {
			k.close()
			k.dropExpired(ctx, ids[answered:])
			return
		}
	}
}

func (k *keeper) exchange(ctx context.Context, ids []int64) (answered int, err error) {
	streamCtx := ctx
	if k.stream == nil {
		streamCtx, k.cancel = context.WithCancel(ctx)
	}
	defer time.AfterFunc(stall, k.cancel).Stop()
	stop := context.AfterFunc(ctx, k.cancel)
	defer stop()
	if k.stream == nil {
		if k.stream, err = pb.NewLeaseClient(k.client.ActiveConnection()).LeaseKeepAlive(streamCtx); err != nil {
			return 0, err
		}
	}
	sent := time.Now()
	for _, id := range ids {
		if err := k.stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
			return 0, err
		}
	}
	for i := range ids {
		resp, err := k.stream.Recv()
		if err != nil {
			return i, err
		}
		k.leases[resp.ID] = (renewal{sent, time.Duration(resp.TTL) * time.Second})
		if resp.TTL <= 0 {
			delete(k.leases, resp.ID)
		}
	}
	return len(ids), nil
}

// dropExpired forgets expired leases. A frozen etcd cannot revoke them, and stalls the stream at their renewal.
func (k *keeper) dropExpired(ctx context.Context, ids []int64) {
	ctx, cancel := context.WithTimeout(ctx, stall/4)
	defer cancel()
	for _, id := range ids {
		resp, err := k.client.TimeToLive(ctx, clientv3.LeaseID(id))
		if err != nil {
			return
		}
		if resp.TTL < 0 {
			delete(k.leases, id)
		}
	}
}

// outlived checks that none of the leases can have expired before a time.
func (k *keeper) outlived(leases map[int64]bool, stopped time.Time) error {
	k.busy <- struct{}{}
	defer func() { <-k.busy }()
	for id := range leases {
		if last := k.leases[id]; elapsed(last.sent, stopped) >= last.ttl {
			return fmt.Errorf("lease %x may have expired before the last member stopped, so its lock may have a new holder; stop all members at once next time", id)
		}
	}
	return nil
}
