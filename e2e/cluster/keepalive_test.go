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
)

// beyondRequestTimeout exceeds the server's request timeout of 7 s.
const beyondRequestTimeout = 10 * time.Second

// A client's leases span two shards, and its node cannot renew those of one. The client should leave
// if another node can, and stay otherwise.
func TestKeepAliveStreamEndsOnlyIfAnotherNodeReachesTheShard(t *testing.T) {
	c := layNodes(t, 2, require(t, "isolate"), faults.Options{Nodes: 6, Args: []string{"--replication-factor", "3"}})
	c.must(c.Start(c.bound()))
	c.awaitFactor(3)
	list, err := latchkeyv1.NewPlacementClient(c.clients[0].ActiveConnection()).ListShards(c.bound(), &latchkeyv1.ListShardsRequest{})
	c.must(err)
	var holders []int
	var gateway int
	for i, n := range c.Nodes {
		if slices.Contains(replicaNames(list.GetShards()[0]), n.Name) {
			holders = append(holders, i)
		} else {
			gateway = i
		}
	}
	leases := pb.NewLeaseClient(c.clients[gateway].ActiveConnection())
	ids := make([]int64, 16)
	for i := range ids {
		ids[i] = int64(i + 1) // these spread over both shards
		_, err := leases.LeaseGrant(c.bound(), &pb.LeaseGrantRequest{ID: ids[i], TTL: 3600})
		c.must(err)
	}

	for _, holder := range holders {
		c.must(c.gear.Network.Cut(gateway, holder))
		c.must(c.gear.Network.Cut(holder, gateway))
	}
	// The second stream starts when the gateway's own knowledge of the shard's leader has expired.
	for range 2 {
		if renewed, err := keepAliveFor(t.Context(), leases, ids, 3*beyondRequestTimeout); renewed == 0 || !unavailable(err) {
			t.Fatalf("at a partly connected node, %d leases were renewed and the stream ended with %v", renewed, err)
		}
	}

	c.must(c.gear.Network.Heal())
	c.must(c.Nodes[holders[0]].Kill())
	c.must(c.Nodes[holders[1]].Kill())
	// Streams may end until the nodes have reconnected and noticed the outage.
	for waiting := c.bound(); ; {
		renewed, err := keepAliveFor(t.Context(), leases, ids, beyondRequestTimeout)
		if err == nil && renewed > 0 && renewed < len(ids) {
			return
		}
		if waiting.Err() != nil {
			t.Fatalf("while a shard is down, %d leases were renewed and the stream ended with %v", renewed, err)
		}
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
			pause(ctx, 500*time.Millisecond)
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
