//go:build integration

package sim

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/router/layout"
)

// A node whose disk hangs loses all its leaderships, including those of shards with nothing to write.
func TestStalledDiskLosesItsLeaderships(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, options{seed: 1, splits: fourShards, snapshotEntries: never})
		defer c.close()
		c.placeAll(c.nodes[0])
		c.slowDisk(1, time.Hour)
		p, began := c.nodes[1].running(), time.Now()
		for _, key := range []string{"a", "b", "c", "d"} {
			if _, err := direct.To(p.router).Put(c.ctx, &pb.PutRequest{Key: []byte(key)}); err != nil {
				t.Fatal(err)
			}
		}
		for p.cluster.Replica().Leader().ReplicaID <= 1 && time.Since(began) < time.Minute {
			time.Sleep(tick)
		}
		if took := time.Since(began); took > 10*p.election() {
			t.Errorf("the other nodes took over after %v", took)
		}
	})
}

// slowSync is the fsync latency of a slow disk in a cluster with an election timeout of a second.
const slowSync = 700 * time.Millisecond

// withDisks runs fn on a cluster with the automatic policies and an election timeout of a second. Node 1 leads everything.
func withDisks(t *testing.T, o options, fn func(c *cluster)) {
	t.Helper()
	o.seed, o.tick, o.snapshotEntries = testenv.Seed(t), 100*time.Millisecond, never
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, o)
		defer c.close()
		c.placeAll(c.nodes[0])
		fn(c)
	})
}

// loadDisks writes, reads and renews 5 s leases through every node for a time. It returns when the last slow call ended.
func (c *cluster) loadDisks(length time.Duration, fault func()) (lastSlow time.Duration) {
	var leases []int64
	for id := range c.node(1).shards() {
		leases = append(leases, c.leasesAt(id, nodes)...)
	}
	for _, id := range leases {
		c.node(1).grant(c.tb, id, 5)
	}
	fault()
	var wg sync.WaitGroup
	var mu sync.Mutex
	began := time.Now()
	repeat := func(gap, limit time.Duration, call func() error) {
		wg.Go(func() {
			for ; time.Since(began) < length; time.Sleep(gap) {
				at := time.Now()
				if err := call(); err != nil || time.Since(at) > limit {
					c.tb.Errorf("a call at %v took %v: %v", at.Sub(began), time.Since(at), err)
				}
				if time.Since(at) > slowSync/4 {
					mu.Lock()
					lastSlow = time.Since(began)
					mu.Unlock()
				}
			}
		})
	}
	for i, id := range leases {
		p, key := c.nodes[i%nodes].running(), []byte{byte('a' + i/nodes)}
		// clientv3 renews after a third of the TTL, and gives up after the rest.
		repeat(5*time.Second/3, 10*time.Second/3, func() error {
			resp, err := p.router.LeaseRenew(c.ctx, id, nil)
			if err == nil && resp.TTL <= 0 {
				err = fmt.Errorf("lease %d has expired", id)
			}
			return err
		})
		repeat(300*time.Millisecond, time.Minute, func() error {
			_, err := direct.To(p.router).Put(c.ctx, &pb.PutRequest{Key: key})
			if err == nil {
				_, err = p.router.Range(c.ctx, &pb.RangeRequest{Key: key})
			}
			return err
		})
	}
	wg.Wait()
	return lastSlow
}

// bypass slows a node's disk, and waits until the node routes around it. One write is enough to raise the suspicion.
func (c *cluster) bypass(node uint64, perSync time.Duration) {
	c.tb.Helper()
	c.slowDisk(node, perSync)
	c.node(2).put(c.tb, "a", "old")
	time.Sleep(8 * time.Second)
	if !slices.Contains(slices.Collect(maps.Values(c.node(node).local.Layout().Bypassed)), layout.SlowDisk) {
		c.tb.Fatalf("node %d does not bypass its replicas", node)
	}
}

func TestSlowDiskIsRoutedAround(t *testing.T) {
	for _, splits := range [][]string{nil, fourShards} {
		withDisks(t, options{splits: splits}, func(c *cluster) {
			normal := c.loadDisks(15*time.Second, func() { c.slowDisk(1, slowSync) })
			c.tb.Logf("%d splits: normal after %v", len(splits), normal)
			if normal > 10*time.Second {
				c.tb.Error("calls were slow for more than ten election timeouts")
			}
			// An idle slow node answers heartbeats promptly, which must not attract leaderships.
			terms := c.terms()
			time.Sleep(13 * time.Second)
			if c.terms() != terms || c.leader(c.ctx, shardmap.SystemShard).node.id == 1 {
				c.tb.Error("the slow node has led again")
			}
			c.slowDisk(1, 0)
			time.Sleep(12 * time.Second)
			if p := c.node(1); p.member.Placement.DiskSlow() || len(p.local.Layout().Bypassed) > 0 {
				c.tb.Error("the idle node has not noticed that its disk has recovered")
			}
		})
	}
}

func TestSlowDisksWithoutAFastQuorumChangeNothing(t *testing.T) {
	for _, slow := range [][]uint64{{1, 2}, {1, 2, 3}} {
		withDisks(t, options{}, func(c *cluster) {
			terms := c.terms()
			c.loadDisks(8*time.Second, func() {
				for _, node := range slow {
					c.slowDisk(node, 200*time.Millisecond)
				}
			})
			for _, p := range c.alive() {
				if p.member.Placement.DiskSlow() || c.terms() != terms {
					c.tb.Errorf("with slow disks on %v, node %d counts as slow or a leader has changed", slow, p.node.id)
				}
			}
		})
	}
}

// A node that has bypassed its replica restarts without a write that it has acknowledged.
func TestReadAfterASlowDiskAndARestartDoesNotGoBack(t *testing.T) {
	withDisks(t, options{}, func(c *cluster) {
		c.bypass(3, slowSync)
		c.net.setDecide(func(l link, _ bool, m *raftpb.Message) fate {
			return fate{lose: l.to == 3 && m.ShardID != shardmap.SystemShard && entries(l, m)}
		})
		c.node(3).put(c.tb, "a", "new")
		n := c.nodes[2]
		if err := n.die(false, nil); err != nil {
			c.tb.Fatal(err)
		}
		c.slowDisk(3, 0)
		defer time.AfterFunc(3*time.Second, func() { c.net.setDecide(nil) }).Stop()
		if err := n.restart(c.ctx); err != nil {
			c.tb.Fatal(err)
		}
		resp, err := c.node(3).router.Range(c.ctx, &pb.RangeRequest{Key: []byte("a"), Serializable: true})
		if err != nil || string(resp.Kvs[0].Value) != "new" {
			c.tb.Errorf("read %v, %v after a later write", resp.GetKvs(), err)
		}
	})
}

// A partition ends the bypass while the local replica lacks a write that the node has shown.
func TestReadAfterASlowDiskDoesNotGoBack(t *testing.T) {
	withDisks(t, options{splits: fourShards}, func(c *cluster) {
		c.bypass(3, slowSync)
		p := c.node(3)
		c.net.setDecide(func(l link, _ bool, m *raftpb.Message) fate { return fate{lose: l.to == 3 && entries(l, m)} })
		p.put(c.tb, "a", "new")
		c.net.sever(around(3)...)
		time.Sleep(8 * time.Second)
		resp, err := p.router.Range(c.ctx, &pb.RangeRequest{Key: []byte("a"), Serializable: true})
		if err == nil && string(resp.Kvs[0].Value) != "new" {
			c.tb.Errorf("read %v after a later write", resp.Kvs)
		}
		if _, err := p.router.Range(c.ctx, &pb.RangeRequest{Key: []byte("b"), Serializable: true}); err != nil {
			c.tb.Errorf("a replica that lacks nothing does not serve: %v", err)
		}
	})
}

// A gateway's watch leaves a provider whose disk turns slow, and so does that node's own watch.
func TestWatchesLeaveASlowDisk(t *testing.T) {
	withDisks(t, options{hides: func(node, _ uint64) bool { return node == 3 }}, func(c *cluster) {
		c.node(3).read(c.tb, "a", "")
		time.Sleep(100 * time.Millisecond) // node 3 finds the leader
		watchers := []*watcher{c.watchAll(c.node(1)), c.watchAll(c.node(3))}
		c.bypass(1, slowSync)
		began := time.Now()
		c.node(2).put(c.tb, "a", "new")
		for i, w := range watchers {
			if w.heard(c.tb, 2); time.Since(began) > slowSync/4 {
				c.tb.Errorf("watcher %d got the event after %v", i, time.Since(began))
			}
		}
	})
}

// A stopping node prefers a fast successor, but an operator may choose the slow one.
func TestSlowDiskLeadsAsALastResort(t *testing.T) {
	withDisks(t, options{splits: fourShards}, func(c *cluster) {
		c.bypass(3, 120*time.Millisecond)
		ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
		defer cancel()
		c.node(1).member.Placement.Leave(ctx)
		for _, id := range c.shards() {
			if node := c.leader(ctx, id).node.id; node != 2 {
				c.tb.Errorf("node %d leads shard %d", node, id)
			}
		}
		time.Sleep(time.Second) // node 3 learns of the new terms
		if !c.node(2).member.Placement.MoveLeaders(ctx, 3) {
			c.tb.Error("the slow node has declined the system shard")
		}
	})
}

// The safety checks hold while nodes switch between their own replicas and those of others.
func TestRandomSlowDisks(t *testing.T) {
	first := testenv.Seed(t)
	for round := range uint64(testenv.Sized(1, 30)) {
		for _, splits := range [][]string{nil, fourShards} {
			run(t, options{seed: first + round, splits: splits, snapshotEntries: 400},
				faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 5, loseAnswer: 5, slow: 60},
				chaos{disks: 300 * time.Millisecond, transfers: 300 * time.Millisecond, cuts: time.Second, deaths: 5 * time.Second},
				6, unlessShort(4*time.Second, 2*time.Second))
		}
	}
}
