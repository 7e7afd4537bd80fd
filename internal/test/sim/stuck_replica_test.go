//go:build integration

package sim

import (
	"crypto/rand"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// withShortLogs runs a cluster in which node 1 leads, and a follower that misses 20 entries needs a snapshot.
func withShortLogs(t *testing.T, splits []string, fn func(c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, options{seed: testenv.Seed(t), splits: splits, tick: 100 * time.Millisecond, snapshotEntries: 20})
		defer c.close()
		c.placeAll(c.nodes[0])
		fn(c)
	})
}

// leaveFree sets the free space of a node's volume, and the level that follows from it.
func (c *cluster) leaveFree(node, mib uint64) {
	n := c.nodes[node-1]
	n.freeBytes.Store(mib << 20)
	level, _ := (&diskspace.Budget{Usage: n.diskUsage}).Measure()
	c.fill(level, node)
}

// growStore adds incompressible data under a prefix, and waits for the log compaction.
func (c *cluster) growStore(prefix string, mib int) {
	value := make([]byte, mib<<20/64)
	for i := range 64 {
		_, _ = rand.Read(value)
		c.node(1).put(c.tb, fmt.Sprint(prefix, i), string(value))
	}
	time.Sleep(time.Second)
}

// With 30 MiB the node never stops replicating. With 7 MiB it pauses, and then accepts a snapshot.
func TestNearlyFullNodeCompletesAQuorum(t *testing.T) {
	for free, limit := range map[uint64]time.Duration{30: time.Second, 7: 5 * time.Second} {
		withShortLogs(t, nil, func(c *cluster) {
			c.leaveFree(3, free)
			c.growStore("a", 2)
			p, id := c.node(1), c.leaseAt(shardA)
			p.grant(c.tb, id, 10)
			c.cutPower(2)
			began := time.Now()
			p.keepAlive(c.tb, "", id, 1)
			p.deleteKey(c.tb, "a0")
			if took := time.Since(began); took > limit {
				c.tb.Errorf("with %d MiB free, a renewal and a deletion took %v", free, took)
			}
		})
	}
}

// restartWithoutRoom restarts node 3, which is not paused but has no room for the snapshot of a prefix's shard.
func (c *cluster) restartWithoutRoom(prefix string) *process {
	c.growStore(prefix, 2)
	c.setSpace(diskspace.Short, 3)
	c.nodes[2].freeBytes.Store(1 << 20)
	began := time.Now()
	if err := c.nodes[2].restart(c.ctx); err != nil || time.Since(began) > 4*time.Second {
		c.tb.Fatalf("the start took %v: %v", time.Since(began), err)
	}
	return c.node(3)
}

func TestNodeServesWhileItDefersASnapshot(t *testing.T) {
	for _, splits := range [][]string{nil, fourShards} {
		withShortLogs(t, splits, func(c *cluster) {
			c.node(3).put(c.tb, "a", "")
			c.cutPower(3)
			p := c.restartWithoutRoom("a")
			locks, _ := p.holdLock(c.ctx)
			defer locks.Close()
			c.eventually("the deferral", func() bool { return p.member.DataHost.NeededBytes() > 0 })
			time.Sleep(10 * time.Second)
			p.put(c.tb, "a", "")
			c.leaveFree(3, 500)
			c.free(3)
		})
	}
}

func TestNodeFollowsASplitThatItHasNoRoomFor(t *testing.T) {
	withShortLogs(t, fourShards, func(c *cluster) {
		c.node(3).put(c.tb, "b/z", "")
		c.cutPower(3)
		c.splitB().commits()
		p := c.restartWithoutRoom("b/z")
		time.Sleep(5 * time.Second)
		p.put(c.tb, "b/z", "")
		c.leaveFree(3, 500)
		c.free(3)
	})
}

// withholdEntries leaves node 3's replica of the first shard behind for a while, although it still hears its leader.
func (c *cluster) withholdEntries() {
	c.net.setDecide(func(l link, system bool, m *raftpb.Message) fate {
		return fate{lose: !system && l.to == 3 && m.ShardID == shardA && m.Type == raftpb.Replicate}
	})
	c.node(1).put(c.tb, "a", "")
	time.Sleep(4 * time.Second)
}

func TestReplicaWithoutEntriesIsWithdrawn(t *testing.T) {
	withDisks(t, options{splits: fourShards}, func(c *cluster) {
		p := c.node(3)
		w := c.watchSpan(p, "a", "b")
		c.withholdEntries()
		p.put(c.tb, "a", "")
		w.heard(c.tb, 2)
		if n := len(p.shards()); n != 3 {
			c.tb.Errorf("%d replicas serve, want 3", n)
		}
		c.net.setDecide(nil)
		c.free(3)
		p.put(c.tb, "a", "")
		w.inOrder(c.tb, 3)
	})
}

// A stuck replica is the only source of serializable reads for a partitioned node.
func TestStuckReplicaReturnsInAPartition(t *testing.T) {
	withShortLogs(t, nil, func(c *cluster) {
		c.node(3).put(c.tb, "a", "")
		p := c.node(3)
		c.withholdEntries()
		c.eventually("the withdrawal", func() bool { return len(p.shards()) == 0 })
		c.net.sever(around(3)...)
		time.Sleep(10 * time.Second)
		if _, err := p.router.Range(c.ctx, &pb.RangeRequest{Key: []byte("a"), Serializable: true}); err != nil {
			c.tb.Error(err)
		}
	})
}

// A node that has seen newer state cannot read from its stuck replica, so it must keep using the other survivor.
func TestStuckReplicaStaysWithdrawnBesideAnother(t *testing.T) {
	withShortLogs(t, nil, func(c *cluster) {
		p := c.node(3)
		p.put(c.tb, "a", "")
		c.withholdEntries()
		rev := p.put(c.tb, "a", "")
		c.cutPower(1)
		time.Sleep(10 * time.Second)
		resp, err := p.router.Range(c.ctx, &pb.RangeRequest{Key: []byte("a"), Serializable: true})
		if err != nil || resp.Kvs[0].ModRevision != rev {
			c.tb.Errorf("read %v, %v", resp, err)
		}
	})
}

// Under overload, each node can lag in some shard. If that failed readiness, a load balancer would have no node left.
func TestLagFailsReadinessOnlyAfterAStart(t *testing.T) {
	withDisks(t, options{splits: fourShards}, func(c *cluster) {
		check := func(when string, want bool) {
			p := c.node(3)
			if withdrawn, got := p.local.Layout().Withdrawn(shardA), p.member.Placement.Recovering(); !withdrawn || got != want {
				c.tb.Errorf("%s: withdrawn %v, recovering %v", when, withdrawn, got)
			}
		}
		time.Sleep(2 * time.Second)
		c.withholdEntries()
		check("after a lag", false)
		c.cutPower(3)
		if err := c.nodes[2].restart(c.ctx); err != nil {
			c.tb.Fatal(err)
		}
		time.Sleep(4 * time.Second)
		check("after a restart", true)
	})
}
