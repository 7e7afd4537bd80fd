package raft

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// A replica that joins under heavy writes needs only one snapshot, however slow, because the leader postpones log
// compaction. A replica that is down does not postpone it.
func TestLogIsKeptForOneThatJoins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := makeCluster(t, 3, cluster{snapshots: 100, kept: 10})
		defer c.close()
		c.net.slow = 10 * time.Second // there are two parts at least
		a, _ := c.leader(0)
		stop := make(chan struct{})
		done := make(chan struct{})
		go func() {
			defer close(done)
			for {
				select {
				case <-stop:
					return
				case <-time.After(5 * time.Millisecond):
				}
				if _, err := c.add(a, "x"); err != nil {
					t.Error(err)
				}
			}
		}()
		first := func() uint64 {
			log, err := a.host.nh.GetLogReader(testShard)
			if err != nil {
				t.Fatal(err)
			}
			first, _ := log.GetRange()
			return first
		}
		await(t, func() bool { return first() > 100 })
		c.stop(c.other(a))
		d := c.join(4)
		c.addNonVoting(4)
		for range 100 {
			time.Sleep(time.Second)
			if d.r.Applied()+50 > a.r.Applied() {
				break
			}
		}
		if n := c.net.streams.Load(); d.r.Applied() == 0 || n != 1 {
			t.Errorf("%d snapshots were begun, and the replica has applied %d of %d entries", n, d.r.Applied(), a.r.Applied())
		}
		// Compaction resumes although one replica is down.
		at := a.r.Applied()
		time.Sleep(5 * time.Second)
		if now := first(); now < at {
			t.Errorf("the log begins at %d, with %d entries applied", now, a.r.Applied())
		}
		close(stop)
		<-done
	})
}

// A few large entries are compacted by size, even if a responsive follower never gets them.
func TestLogIsBoundedByBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const disk = 64 << 20
		c := makeCluster(t, 3, cluster{disk: disk})
		defer c.close()
		a, _ := c.leader(0)
		slow := c.other(a)
		c.net.setDrop(func(_, to string, m *raftpb.Message) bool { return to == c.addr(slow.id) && m.Type == raftpb.Replicate })
		cell := strings.Repeat("x", 200_000)
		for range 100 {
			c.addTimes(a, cell, 1)
			time.Sleep(LeadershipTick / 4)
			for _, nd := range c.nodes {
				if size := nd.host.LogBytes(); size > disk/4 {
					t.Fatalf("the log of replica %d takes %d bytes", nd.id, size)
				}
			}
		}
		c.net.heal()
		await(t, func() bool { return slow.m.get(cell) == 100 })
	})
}

// startShard starts another shard on some nodes, and returns its leader.
func (c *cluster) startShard(id uint64, nodes ...*testNode) (leader *Replica) {
	c.t.Helper()
	members := make(map[uint64]string)
	for _, nd := range nodes {
		members[nd.id] = nodeHostID(nd.id)
	}
	var replicas []*Replica
	for _, nd := range nodes {
		r, err := nd.host.Start(ReplicaConfig{ShardID: id, ReplicaID: nd.id, Members: members, Machine: newRegister(c.t, nd.db, Prefix(id, nd.id))})
		if err != nil {
			c.t.Fatal(err)
		}
		replicas = append(replicas, r)
	}
	await(c.t, func() bool {
		for _, leader = range replicas {
			if leader.Serving() != 0 {
				return true
			}
		}
		return false
	})
	return leader
}

// Shards are written in turn. Node 1 holds all of them, so its log fills while those of their leaders may not.
func TestIdleShardsDoNotPinTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := makeCluster(t, 3, cluster{disk: 16 << 20})
		defer c.close()
		host := c.nodes[0].host
		limit := host.cfg.logBytes()
		for id := uint64(2); id < 12; id++ {
			r := c.startShard(id, c.nodes[0], c.nodes[1+id%2])
			for range 24 {
				if _, err := r.Propose(t.Context(), kindAdd, make([]byte, limit/20)); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(5 * LeadershipTick)
			if size := host.logs.log.Retained(); size > limit {
				t.Fatalf("after shard %d the log retains %d bytes; the limit is %d", id, size, limit)
			}
		}
	})
}
