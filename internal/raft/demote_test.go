package raft

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

func (c *cluster) demoteStep(id uint64) {
	c.t.Helper()
	c.step(func(r *Replica, version uint64) error { return r.Demote(c.t.Context(), id, version) })
}

func (c *cluster) demote(id uint64) {
	c.t.Helper()
	for !c.members().Demoted[id] {
		c.demoteStep(id)
	}
	c.addNonVoting(id)
}

// replicate writes at the leader and waits for the write on a node.
func (c *cluster) replicate(to *testNode) {
	c.t.Helper()
	leader, _ := c.leader(0)
	want, err := c.add(leader, "x")
	if err != nil {
		c.t.Fatal(err)
	}
	await(c.t, func() bool { return to.m.get("x") == want })
}

// demoting runs a test with a leader and a follower that has caught up.
func demoting(t *testing.T, size uint64, fn func(t *testing.T, c *cluster, a, b *testNode)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := makeCluster(t, size, cluster{demotable: true})
		defer c.close()
		a, _ := c.leader(0)
		for _, nd := range c.nodes {
			c.replicate(nd)
		}
		fn(t, c, a, c.other(a))
	})
}

func TestDemotedReplicaKeepsItsLogAndLeadsAgain(t *testing.T) {
	demoting(t, 3, func(t *testing.T, c *cluster, a, b *testNode) {
		t.Helper()
		for range 3 {
			c.demote(b.id)
			c.replicate(b)
			if m := c.members(); len(m.Voters) != 2 || m.NonVoting[b.id] == "" || len(m.Removed)+len(m.Demoted) > 0 {
				t.Fatalf("members: %+v", m)
			}
			c.stop(b)
			c.start(b)
			c.step(func(r *Replica, version uint64) error { return r.Promote(t.Context(), b.id, nodeHostID(b.id), version) })
			c.replicate(b)
		}
		if ids, err := b.r.storedRaftIDs(); err != nil || len(ids) != 2 || c.net.streams.Load() != 0 {
			t.Errorf("Raft IDs %x, %d snapshots: %v", ids, c.net.streams.Load(), err)
		}
		await(t, func() bool { return b.r.Serving() != 0 || a.r.Transfer(b.id) != nil })
		if err := b.r.Confirm(t.Context()); err != nil {
			t.Error(err)
		}
		c.replicate(a)
		await(t, func() bool { return a.r.Leader().ReplicaID == b.id })
	})
}

func TestReplicaIsDemotedWhileDown(t *testing.T) {
	demoting(t, 3, func(t *testing.T, c *cluster, a, b *testNode) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		// The second round inherits the snapshot that the first has received.
		for range 2 {
			c.stop(b)
			c.demote(b.id)
			c.replicate(a)
			if err := a.host.snapshot(ctx, 0); err != nil {
				t.Fatal(err)
			}
			c.start(b)
			c.replicate(b)
			c.step(func(r *Replica, version uint64) error { return r.Promote(t.Context(), b.id, nodeHostID(b.id), version) })
		}
		if c.net.streams.Load() < 2 {
			t.Error("the test did not reach its precondition: too few snapshots")
		}
	})
}

// Only the demoted voter hears from the leader after the removal has committed. The others still need its vote.
func TestLeaderFailsDuringADemotion(t *testing.T) {
	demoting(t, 4, func(_ *testing.T, c *cluster, a, b *testNode) {
		c.demoteStep(b.id)
		c.replicate(b)
		committed, term := a.r.Committed(), a.r.Serving()
		c.net.setDrop(func(_, to string, m *raftpb.Message) bool { return to != c.addr(b.id) && m.Commit > committed })
		c.demoteStep(b.id)
		synctest.Wait()
		c.stop(a)
		c.net.heal()
		await(c.t, func() bool { next, _ := c.leader(term); return next != b })
		c.demote(b.id)
		c.replicate(b)
	})
}

func TestRemovalEndsADemotion(t *testing.T) {
	demoting(t, 3, func(t *testing.T, c *cluster, a, b *testNode) {
		t.Helper()
		c.demoteStep(b.id)
		for range 2 {
			if m := c.members(); len(m.Removed) > 0 {
				t.Fatalf("a replica that can still return counts as removed: %+v", m)
			}
			c.step(func(r *Replica, version uint64) error { return r.RemoveMember(t.Context(), b.id, version) })
		}
		m := c.members()
		if err := a.r.AddNonVoting(t.Context(), b.id, nodeHostID(b.id), m.Version); err == nil || len(m.Removed) != 1 {
			t.Errorf("adding it again: %v; members: %+v", err, m)
		}
	})
}

func TestStandbyForgetsOnlyALostLeader(t *testing.T) {
	demoting(t, 3, func(t *testing.T, c *cluster, a, b *testNode) {
		t.Helper()
		c.demote(b.id)
		c.replicate(b)
		var partitioned atomic.Bool
		c.net.setDrop(func(_, to string, m *raftpb.Message) bool {
			return to == c.addr(b.id) && (partitioned.Load() || m.Type == raftpb.Heartbeat)
		})
		synctest.Wait()
		_, same := b.r.LeaderUntil()
		time.Sleep(10 * b.host.electionTimeout())
		if same.Err() != nil {
			t.Error("the standby has lost a leader that only omits its heartbeats")
		}
		partitioned.Store(true)
		await(t, func() bool { return b.r.Leader().ReplicaID == 0 })
		partitioned.Store(false)
		await(t, func() bool { return b.r.Leader() == a.r.Leader() })
	})
}

func TestStandbyForgetsALostLeaderBeforeItAppliesItsDemotion(t *testing.T) {
	demoting(t, 3, func(t *testing.T, c *cluster, a, b *testNode) {
		t.Helper()
		c.net.setDrop(func(_, to string, m *raftpb.Message) bool { return to == c.addr(b.id) && m.Type != raftpb.Heartbeat })
		c.demote(b.id)
		await(t, func() bool { return b.r.raftID.Load() != b.id })
		time.Sleep(b.host.electionTimeout())
		if b.r.Leader() != a.r.Leader() || !b.r.votes(b.id) {
			t.Fatal("the test did not reach its precondition: the standby has no leader, or has applied its demotion")
		}
		c.net.setDrop(func(_, to string, _ *raftpb.Message) bool { return to == c.addr(b.id) })
		await(t, func() bool { return b.r.Leader().ReplicaID == 0 })
	})
}
