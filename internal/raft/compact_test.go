package raft

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pvfs "github.com/cockroachdb/pebble/v2/vfs"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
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

// droppedLogs counts the warnings about entries that a follower still needed.
type droppedLogs struct{ atomic.Int64 }

func (d *droppedLogs) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "a follower cannot keep up") {
		d.Add(1)
	}
	return len(line), nil
}

// joinUnderLoad adds a replica whose snapshot takes as long as 2 MB of writes, which is a quarter of the volume. The leader
// has room bytes for its log. It returns the number of snapshots and of the leader's warnings.
func joinUnderLoad(t *testing.T, room uint64) (snapshots, warned int64) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		const disk, reserve = 8 << 20, 64 << 20
		c := makeCluster(t, 1, cluster{disk: disk})
		defer c.close()
		var dropped droppedLogs
		a := c.nodes[0]
		c.stop(a)
		a.log = slog.New(slog.NewTextHandler(&dropped, nil))
		a.budget = &diskspace.Budget{Usage: func() (pvfs.DiskUsage, error) {
			return pvfs.DiskUsage{TotalBytes: disk, AvailBytes: reserve + room - a.host.logs.log.Retained()}, nil
		}}
		c.start(a)
		c.leader(0)
		c.net.slow = 2 * time.Second // for each of three chunks
		c.join(2)
		c.addNonVoting(2)
		for range 200 {
			c.addTimes(a, strings.Repeat("x", 33_000), 1)
			a.budget.Measure()
			time.Sleep(100 * time.Millisecond)
			if size := a.host.logs.log.Retained(); size > room {
				t.Fatalf("the log takes %d of %d bytes", size, room)
			}
		}
		snapshots, warned = c.net.streams.Load(), dropped.Load()
	})
	return snapshots, warned
}

func TestLogIsKeptWhileTheDiskHasRoom(t *testing.T) {
	if snapshots, warned := joinUnderLoad(t, 4<<20); snapshots != 1 || warned != 0 {
		t.Errorf("%d snapshots and %d warnings", snapshots, warned)
	}
}

func TestRepeatedSnapshotsAreLogged(t *testing.T) {
	if snapshots, warned := joinUnderLoad(t, 1300<<10); snapshots < 2 || warned != 1 {
		t.Errorf("%d snapshots and %d warnings", snapshots, warned)
	}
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
