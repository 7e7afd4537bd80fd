//go:build integration

package cluster

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// A partition leaves half of the nodes with one replica of a shard. To them the shard seems down, but the other half
// serves it. The keepalive stream must end, or a client would stay and lose its leases on that shard.
func TestKeepAliveStreamEndsAtANodeThatLacksAShard(t *testing.T) {
	t.Parallel()
	c := layNodes(t, 2, require(t, "isolate"), faults.Options{Nodes: 6, Args: []string{"--replication-factor", "3"}})
	c.must(c.Start(c.bound()))
	c.awaitFactor(3)
	list, err := latchkeyv1.NewPlacementClient(c.clients[0].ActiveConnection()).ListShards(c.bound(), &latchkeyv1.ListShardsRequest{})
	c.must(err)
	var holders, others []int
	for i, n := range c.Nodes {
		if slices.Contains(replicaNames(list.GetShards()[0]), n.Name) {
			holders = append(holders, i)
		} else {
			others = append(others, i)
		}
	}
	near, far := []int{others[0], others[1], holders[0]}, []int{holders[1], holders[2], others[2]}
	leases := pb.NewLeaseClient(c.clients[near[0]].ActiveConnection())
	ids := make([]int64, 16)
	for i := range ids {
		ids[i] = int64(i + 1) // these spread over both shards
		_, err := leases.LeaseGrant(c.bound(), &pb.LeaseGrantRequest{ID: ids[i], TTL: 3600})
		c.must(err)
	}

	for _, a := range near {
		for _, b := range far {
			c.must(c.gear.Network.Cut(a, b))
			c.must(c.gear.Network.Cut(b, a))
		}
	}
	// The second stream starts when the node's knowledge of the shard's leader has expired.
	var renewed int
	for range 2 {
		if renewed, err = keepAliveFor(t.Context(), leases, ids, 30*time.Second); !unavailable(err) {
			t.Fatalf("%d leases were renewed, and the stream ended with %v", renewed, err)
		}
	}
	if renewed == 0 || renewed == len(ids) {
		t.Fatalf("the node has renewed %d of %d leases, want those of one shard", renewed, len(ids))
	}
}

// keepAliveFor sends keepalives on one stream, twice a second like clientv3. It returns the number of leases
// that were renewed, and the error if the stream ended early.
func keepAliveFor(ctx context.Context, leases pb.LeaseClient, ids []int64, d time.Duration) (int, error) {
	var sending sync.WaitGroup
	defer sending.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer time.AfterFunc(d, cancel).Stop() // the server must not see a deadline
	stream, err := leases.LeaseKeepAlive(ctx)
	if err != nil {
		return 0, err
	}
	sending.Go(func() {
		for ctx.Err() == nil {
			for _, id := range ids {
				_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) // Recv returns the error
			}
			timing.Sleep(ctx, 500*time.Millisecond)
		}
	})
	renewed := make(map[int64]bool)
	for {
		resp, err := stream.Recv()
		switch {
		case ctx.Err() != nil:
			return len(renewed), nil
		case err != nil:
			return len(renewed), err
		case resp.GetTTL() > 0:
			renewed[resp.GetID()] = true
		}
	}
}
