//go:build integration

package sim

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/placement/control"
	"github.com/latchkey-db/latchkey/router"
)

// wantPaused writes a key through a node, and requires that none of that node's data replicas applies anything.
func (c *cluster) wantPaused(node uint64, key string) {
	c.tb.Helper()
	p := c.node(node)
	applied := func() (sum uint64) {
		for _, d := range p.local.Running() {
			sum += d.Replica().Applied()
		}
		return sum
	}
	before, rev := applied(), p.put(c.tb, key, "")
	resp, err := p.router.Range(c.ctx, &pb.RangeRequest{Key: []byte(key), Serializable: true})
	if time.Sleep(time.Second); err != nil || len(resp.Kvs) != 1 || resp.Kvs[0].ModRevision != rev || applied() != before {
		c.tb.Fatalf("read %v, %v; applied %d entries", resp, err, applied()-before)
	}
}

func (p *process) wantNoSpace(key string) {
	c := p.node.c
	c.tb.Helper()
	if _, err := direct.To(p.router).Put(c.ctx, &pb.PutRequest{Key: []byte(key)}); !errors.Is(err, router.ErrNoSpace) {
		c.tb.Fatalf("put through node %d: %v", p.node.id, err)
	}
}

func TestFullDiskFailsNoCall(t *testing.T) {
	for _, splits := range [][]string{nil, fourShards} {
		withDisks(t, options{splits: splits}, func(c *cluster) {
			c.loadDisks(15*time.Second, func() { c.setSpace(diskspace.Exhausted, 1) })
			if led := c.leaderships(); led[1] > 0 {
				c.tb.Errorf("leaderships: %v", led)
			}
			w := c.watchSpan(c.node(1), "w", "x")
			c.wantPaused(1, "w")
			w.heard(c.tb, 1)
			if err := c.node(1).router.WriteCurrentSnapshot(c.ctx, io.Discard); err != nil {
				c.tb.Errorf("backup: %v", err)
			}
			c.free(1)
			c.node(2).put(c.tb, "w", "")
			w.inOrder(c.tb, 2)
		})
	}
}

func TestShortNodeStopsLeadingAndKeepsReplicating(t *testing.T) {
	withDisks(t, options{splits: fourShards, preferred: address("node", 1)}, func(c *cluster) {
		c.fill(diskspace.Short, 1)
		if time.Sleep(15 * time.Second); c.leaderships()[1] > 0 || len(c.node(1).shards()) != 4 {
			c.tb.Fatalf("leaderships: %v", c.leaderships())
		}
		c.cutPower(3)
		time.Sleep(7 * time.Second)
		c.node(1).put(c.tb, "a", "")
	})
}

func TestShortMajorityRejectsPutsUntilSpaceReturns(t *testing.T) {
	for _, level := range []diskspace.Level{diskspace.Short, diskspace.Full, diskspace.Exhausted} {
		for _, short := range [][]uint64{{1, 2}, {1, 2, 3}} {
			withDisks(t, options{splits: fourShards}, func(c *cluster) {
				id := c.leaseAt(shardA)
				c.node(2).grant(c.tb, id, 3)
				c.node(2).put(c.tb, "a", "")
				c.setSpace(level, short...)
				c.node(2).keepAlive(c.tb, "", id, 5*time.Second)
				for _, p := range c.alive() {
					p.wantNoSpace("a")
				}
				c.node(2).deleteKey(c.tb, "a")
				c.fill(diskspace.Enough, 2, 3)
				c.node(1).put(c.tb, "a", "")
			})
		}
	}
}

// The paused replica returns to keep the leases alive, whether the leader or the other follower fails.
func TestPausedReplicaResumesForAQuorum(t *testing.T) {
	for failed := uint64(1); failed <= 2; failed++ {
		withDisks(t, options{}, func(c *cluster) {
			c.fill(diskspace.Exhausted, 3)
			c.wantPaused(3, "a")
			p, id := c.node(3), c.leaseAt(shardA)
			p.grant(c.tb, id, 5)
			c.cutPower(failed)
			began := time.Now()
			if p.keepAlive(c.tb, "", id, 1); time.Since(began) > 4*time.Second {
				c.tb.Errorf("a renewal took %v", time.Since(began))
			}
			p.keepAlive(c.tb, "", id, 6*time.Second)
			p.wantNoSpace("a")
			p.deleteKey(c.tb, "a")
			if err := c.nodes[failed-1].restart(c.ctx); err != nil {
				c.tb.Fatal(err)
			}
			time.Sleep(5 * time.Second)
			c.wantPaused(3, "a")
		})
	}
}

func TestPausedReplicaStaysPausedOverAPartition(t *testing.T) {
	withDisks(t, options{}, func(c *cluster) {
		c.fill(diskspace.Exhausted, 3)
		rev := c.node(1).put(c.tb, "a", "")
		for _, length := range []time.Duration{2 * time.Second, 8 * time.Second} {
			c.net.sever(around(3)...)
			time.Sleep(length)
			c.net.heal()
			if time.Sleep(5 * time.Second); c.node(3).local.Get(shardA).Store().Rev() >= rev {
				c.tb.Fatalf("the replica has caught up after a partition of %v", length)
			}
		}
	})
}

// A node misses a split, a log compaction and an auth change, and starts with a full disk.
func TestNodeStartsWithAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, options{seed: testenv.Seed(t), splits: fourShards, tick: 100 * time.Millisecond, snapshotEntries: 20})
		defer c.close()
		c.placeAll(c.nodes[0])
		c.node(3).put(t, "a", "")
		c.cutPower(3)
		c.splitB().commits()
		rev := c.node(1).put(t, "a", "")
		c.setSpace(diskspace.Exhausted, 3)
		if err := c.nodes[2].restart(c.ctx); err != nil {
			t.Fatal(err)
		}
		p := c.node(3)
		for range 60 {
			p.put(t, "a", "")
		}
		time.Sleep(5 * time.Second)
		if c.wantPaused(3, "b/z"); p.local.Get(shardA).Store().Rev() >= rev {
			t.Error("the replica has caught up at the start")
		}
		id := c.leaseAt(shardA)
		p.grant(t, id, 60)
		c.node(1).enableUsers(t)
		p.keepAlive(t, "u", id, time.Second)
		c.free(3)
		if _, err := p.router.Range(p.as(t, "u"), &pb.RangeRequest{Key: []byte("c"), Serializable: true}); !errors.Is(err, auth.ErrPermissionDenied) {
			t.Errorf("a read without permission: %v", err)
		}
	})
}

func TestShortDiskStopsReshards(t *testing.T) {
	withDisks(t, options{splits: fourShards}, func(c *cluster) {
		o, resume := c.holdAt("copied keys", c.splitB)
		c.setSpace(diskspace.Short, 3)
		time.Sleep(time.Second)
		resume()
		o.aborts()
		c.splitB().ends(control.ErrNoRoom)
		c.fill(diskspace.Enough, 3)
		c.splitB().commits()
	})
}

func TestFullDisksWithAFactor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, options{seed: testenv.Seed(t), splits: []string{"b"}, snapshotEntries: never, tick: 50 * time.Millisecond, members: 6, factor: 3})
		defer c.close()
		c.fill(diskspace.Exhausted, 1, 2, 4)
		p := c.node(3)
		p.wantNoSpace("a")
		c.wantPaused(4, "b")
		resp, err := p.router.LeaseGrant(c.ctx, &pb.LeaseGrantRequest{TTL: 60})
		if err != nil || p.router.ShardOfLease(resp.ID) != shardB || p.router.LeaseOutOfSpace(0) || !p.router.LeaseOutOfSpace(c.leaseAt(shardA)) {
			c.tb.Errorf("granted %v, %v", resp, err)
		}
		c.moveReplica(shardA, 1, 5)
		c.moveReplica(shardB, 4, 3)
		c.awaitWiped(4, shardB)
		time.Sleep(2 * time.Second)
		p.put(c.tb, "a", "")
	})
}

// The safety checks hold while replicas pause and resume.
func TestRandomFullDisks(t *testing.T) {
	first := testenv.Seed(t)
	for round := range uint64(testenv.Sized(1, 40)) {
		for _, splits := range [][]string{nil, fourShards} {
			run(t, options{seed: first + round, splits: splits, snapshotEntries: 100},
				faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 5, loseAnswer: 5, slow: 60},
				chaos{fills: 150 * time.Millisecond, transfers: 300 * time.Millisecond, cuts: 2 * time.Second, deaths: 4 * time.Second},
				6, unlessShort(4*time.Second, 2*time.Second))
		}
	}
}

// The replica returns to the layout on an old report, without a write that its node has acknowledged.
func TestReadAfterAFullDiskDoesNotGoBack(t *testing.T) {
	withDisks(t, options{}, func(c *cluster) {
		c.fill(diskspace.Exhausted, 3)
		p := c.node(3)
		p.read(c.tb, "a", "")
		c.eventually("a report", func() bool { return time.Since(p.member.Board.Heard(1)) < 10*time.Millisecond })
		p.put(c.tb, "a", "new")
		c.net.sever(around(3)...)
		if c.fill(diskspace.Enough, 3); len(p.shards()) == 0 {
			c.tb.Fatal("the replica has not returned")
		}
		if resp, err := p.router.Range(c.ctx, &pb.RangeRequest{Key: []byte("a"), Serializable: true}); err == nil && resp.Count == 0 {
			c.tb.Error("the key is missing")
		}
	})
}
