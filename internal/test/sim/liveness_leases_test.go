//go:build integration

package sim

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
)

const (
	liveTTL = 5 * time.Second
	// A client has this many leases on each available shard, and on each unavailable one.
	healthyLeases, brokenLeases = 5, 150
	// keepAliveTick is clientv3's interval for sending keepalives and for reopening its stream.
	keepAliveTick = 500 * time.Millisecond
)

// keptLease is a lease that a liveClient renews.
type keptLease struct {
	shard uint64
	// renewed is the time of the last renewal in Unix nanoseconds.
	renewed atomic.Int64
	expired atomic.Bool
}

func (l *keptLease) age() time.Duration { return time.Since(time.Unix(0, l.renewed.Load())) }

// grant grants a lease that a shard owns.
func (k *liveClient) grant(shard uint64) (id int64, err error) {
	for id == 0 || k.p.router.ShardOfLease(id) != shard {
		id = k.lastID.Add(1)
	}
	_, err = pb.NewLeaseClient(k.conn).LeaseGrant(k.ctx, &pb.LeaseGrantRequest{ID: id, TTL: int64(liveTTL.Seconds())})
	return id, err
}

// keepLeases grants leases on all shards and renews them. Those of available shards must never expire, not even during
// the recovery.
func (k *liveClient) keepLeases() {
	leases := make(map[int64]*keptLease)
	var mu sync.Mutex
	var grants errgroup.Group
	for _, shard := range dataShards {
		count := brokenLeases
		if k.available[shard] {
			count = healthyLeases
		}
		for range count {
			grants.Go(func() error {
				id, err := k.grant(shard)
				mu.Lock()
				defer mu.Unlock()
				leases[id] = &keptLease{shard: shard}
				return err
			})
		}
	}
	if err := grants.Wait(); err != nil {
		k.p.node.c.tb.Fatal(err)
	}
	k.all.Go(func() {
		for ok := true; ok; ok = pause(k.ctx, keepAliveTick) {
			k.keepAlive(leases)
		}
	})
	for _, shard := range dataShards {
		k.repeat("keepalive", func() error {
			for id, l := range leases {
				if l.shard == shard && (l.expired.Load() || l.age() >= liveTTL) {
					return fmt.Errorf("lease %d was last renewed %v ago; expired: %v", id, l.age(), l.expired.Load())
				}
			}
			return nil
		}, shard)
	}
}

// keepAlive runs one stream on clientv3's schedule. Unlike clientv3 it never gives a lease up, so the keepalives for
// unavailable shards go on.
func (k *liveClient) keepAlive(leases map[int64]*keptLease) {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(k.ctx))
	defer cancel()
	stream, err := pb.NewLeaseClient(k.conn).LeaseKeepAlive(ctx)
	if err != nil {
		return
	}
	k.all.Go(func() {
		for ok := true; ok; ok = pause(ctx, keepAliveTick) {
			for id, l := range leases {
				if l.age() >= liveTTL/3 && stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) != nil {
					return
				}
			}
		}
	})
	for resp, err := stream.Recv(); err == nil; resp, err = stream.Recv() {
		if resp.TTL > 0 {
			leases[resp.ID].renewed.Store(time.Now().UnixNano())
		} else {
			leases[resp.ID].expired.Store(true)
		}
	}
}
