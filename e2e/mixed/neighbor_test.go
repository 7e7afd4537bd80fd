//go:build integration

package mixed

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// burst is the number of concurrent calls of a neighbor. It exceeds the budgets that count calls and streams.
const burst = 12

// neighbor is a client that uses up the quotas and budgets that the workers need, in bursts.
type neighbor struct {
	e       *env
	clients []*clientv3.Client
	rnd     *rand.Rand
}

// startNeighbors starts a neighbor for each tenant, and one for the budgets.
func (e *env) startNeighbors(ctx context.Context, working *sync.WaitGroup, clients []*clientv3.Client) {
	for _, lock := range e.locks {
		n := &neighbor{e, clients, e.random()}
		working.Go(func() { n.fillQuota(ctx, tenantOf(lock)+"neighbor/") })
	}
	n := &neighbor{e, clients, e.random()}
	working.Go(func() { n.fillBudgets(ctx) })
	working.Go(func() { e.sampleBudgets(ctx) })
}

func (n *neighbor) anyNode() *clientv3.Client { return n.clients[n.rnd.IntN(len(n.clients))] }

// rest waits for up to d, and reports whether the run goes on.
func (n *neighbor) rest(ctx context.Context, d time.Duration) bool {
	return pause(ctx, time.Duration(n.rnd.Int64N(int64(d)))) == nil
}

// fillQuota repeatedly fills a tenant's quota and frees it. No refused put may ever show up among the deleted keys.
func (n *neighbor) fillQuota(ctx context.Context, prefix string) {
	var refused sync.Map
	put := func(ctx context.Context, c *clientv3.Client, keys, size int) {
		puts := make([]clientv3.Op, keys)
		for i := range puts {
			puts[i] = clientv3.OpPut(n.e.unique(prefix), strings.Repeat("v", size))
		}
		if _, err := c.Txn(ctx).Then(puts...).Commit(); n.e.expected(err) {
			n.e.pressure.add("neighbors: "+reasonOf(err), 1)
			refused.Store(string(puts[0].KeyBytes()), err)
		}
	}
	for n.rest(ctx, 6*time.Second) {
		filling, cancel := context.WithTimeout(ctx, ttl)
		c := n.anyNode()
		put(filling, c, 2*maxWritesPerSecond, 0) // the node then refuses puts for about a second
		// Ever smaller values leave no room for a queue entry.
		for size := maxBytes / 3; size > 0; size /= 4 {
			var puts sync.WaitGroup
			for range burst {
				puts.Go(func() { put(filling, c, 1, size) })
			}
			puts.Wait()
		}
		cancel()
		n.rest(ctx, time.Second)
		for _, key := range n.clear(ctx, prefix) {
			if err, ok := refused.Load(key); ok {
				n.e.history.wrong("the put of %s was applied, although it failed with %v", key, err)
			}
		}
	}
}

// clear deletes a prefix at any node that responds, and returns the deleted keys.
func (n *neighbor) clear(ctx context.Context, prefix string) (keys []string) {
	for {
		try, cancel := context.WithTimeout(ctx, time.Second)
		resp, err := n.anyNode().Delete(try, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV())
		cancel()
		if err == nil {
			for _, kv := range resp.PrevKvs {
				keys = append(keys, string(kv.Key))
			}
			return keys
		}
		if !n.rest(ctx, 100*time.Millisecond) {
			return nil
		}
	}
}

// fillBudgets occupies one node after another with streams, watches and lock waiters.
func (n *neighbor) fillBudgets(ctx context.Context) {
	for n.rest(ctx, 2*time.Second) {
		occupying, cancel := context.WithTimeout(ctx, 700*time.Millisecond)
		conn := n.anyNode().ActiveConnection()
		var calls sync.WaitGroup
		for range burst {
			calls.Go(func() { n.watchNeighbors(occupying, pb.NewWatchClient(conn)) })
			calls.Go(func() {
				// The metrics count the refusals, and a grant expires.
				_, _ = latchkeyv1.NewLocksClient(conn).Acquire(occupying, &latchkeyv1.AcquireRequest{
					LockKey: "z/neighbor", ClientId: n.e.unique("neighbor"), LeaseTimeMs: ttl.Milliseconds(), BlockTimeMs: 500,
				})
			})
		}
		calls.Wait()
		cancel()
	}
}

// watchNeighbors reads a stream with several watches of the neighbors' keys until it fails.
func (n *neighbor) watchNeighbors(ctx context.Context, c pb.WatchClient) {
	stream, err := c.Watch(ctx)
	for i := 0; i < burst && err == nil; i++ {
		prefix := tenantOf(n.e.locks[i%len(n.e.locks)]) + "neighbor/"
		err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
			CreateRequest: &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))},
		}})
	}
	for err == nil {
		_, err = stream.Recv()
	}
}
