//go:build integration

package sim

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/system"
)

// The leader's replica moves away and back. It leaves the layout before the group, and returns under a new ID.
func TestShardLeavesANodeAndReturns(t *testing.T) {
	copysets(t, 4, func(c *cluster) {
		c.place(shardA, c.nodes[2])
		c.putAtLeader(shardA, "a/1")
		c.startMove(shardA, 3, 4)
		c.awaitRecord(shardA, "the old replica is leaving", func(h system.ShardRecord) bool { return h.Leaving != 0 })
		marked := time.Now()
		c.eventually("the node stops serving from it", func() bool { return c.node(3).shards()[shardA] == nil })
		c.awaitMove(shardA)
		if took := time.Since(marked); took < c.options.timeout()-time.Second {
			t.Errorf("the replica was removed %v after it was marked", took)
		}
		c.heldBy(shardA, 1, 2, 4)
		c.awaitKeys(4, shardA, 1)
		c.putAtLeader(shardA, "a/2")

		if c.storedReplica(3, shardA) != 3 {
			t.Fatal("the old replica does not linger")
		}
		c.moveReplica(shardA, 1, 3)
		c.heldBy(shardA, 2, 3, 4)
		c.awaitKeys(3, shardA, 2)
		if id := c.storedReplica(3, shardA); id != 6 {
			t.Errorf("node 3 has replica %d, want 6", id)
		}
		c.awaitWiped(1, shardA)
	})
}

// A dead node's replicas are replaced. It comes back with its old disks, wipes them and takes a new replica.
func TestReplicasOfADeadNodeAreReplaced(t *testing.T) {
	copysets(t, 4, func(c *cluster) {
		c.putAtLeader(shardA, "a/1")
		c.cutPower(1)
		c.startMove(shardA, 1, 4)
		c.moveReplica(shardB, 1, 3)
		c.awaitMove(shardA)
		c.heldBy(shardA, 2, 3, 4)
		c.heldBy(shardB, 2, 3, 4)
		c.putAtLeader(shardA, "a/2")
		c.startMove(shardA, 2, 1)
		c.revive(c.nodes[0])
		c.awaitMove(shardA)
		c.heldBy(shardA, 1, 3, 4)
		c.awaitKeys(1, shardA, 2)
		c.awaitWiped(1, shardB)
	})
}

// The old replica stays a voter until the new one votes, and a cancelled move leaves nothing behind.
func TestOldReplicaStaysUntilTheNewOneVotes(t *testing.T) {
	copysets(t, 4, func(c *cluster) {
		c.putAtLeader(shardA, "a/1")
		heal := c.drop(shardA, func(l link, _ *raftpb.Message) bool { return l.from == 4 })
		c.startMove(shardA, 1, 4)
		time.Sleep(3 * c.options.timeout())
		h := c.records().Shards[shardA]
		if h.Joining == 0 || c.node(1).shards()[shardA] == nil || c.node(4).shards()[shardA] != nil {
			t.Fatalf("the move went on without its new replica: %+v", h)
		}
		if err := c.node(2).cluster.CancelMove(c.ctx, shardA, h.Version); err != nil {
			t.Fatal(err)
		}
		heal()
		c.awaitMove(shardA)
		c.heldBy(shardA, 1, 2, 3)
		c.awaitWiped(4, shardA)
	})
}

// A deposed driver and its successor each drop a replica of a shard that has one too many. Only one may go.
func TestDeposedDriverDropsNoReplica(t *testing.T) {
	copysets(t, 4, func(c *cluster) {
		c.moveReplica(shardA, 0, 4)
		planned := c.records().Shards[shardA].Version
		c.moveReplica(shardA, 1, 0)
		if err := c.node(2).cluster.MoveReplica(c.ctx, shardA, planned, 2, 0); !errors.Is(err, system.ErrStale) {
			t.Fatalf("the deposed driver's drop: %v", err)
		}
		c.putAtLeader(shardA, "a/1")
		c.heldBy(shardA, 2, 3, 4)
		c.cutPower(3)
		c.putAtLeader(shardA, "a/2")
		c.awaitKeys(4, shardA, 2)
	})
}

// A drop waits while the other voters have no live majority, although the cluster as a whole has one.
func TestDropCountsTheShardsMajority(t *testing.T) {
	copysets(t, 6, func(c *cluster) {
		c.moveReplica(shardA, 0, 4)
		if err := c.node(1).cluster.SetPlacement(c.ctx, func(p *system.PlacementRecord) { p.Factor = 2 }); err != nil {
			t.Fatal(err)
		}
		c.moveReplica(shardA, 4, 0)
		c.cutPower(3)
		time.Sleep(time.Second)
		c.startMove(shardA, 2, 0)
		time.Sleep(3 * c.options.timeout())
		c.heldBy(shardA, 1, 2, 3)
		c.putAtLeader(shardA, "a/1")
		c.revive(c.nodes[2])
		c.awaitMove(shardA)
		c.heldBy(shardA, 1, 3)
	})
}

// A replica that is marked as leaving still votes. It must outlast the wait for a removal that has no majority.
func TestLeavingReplicaIsKeptUntilItsRemoval(t *testing.T) {
	untilShown(t, options{seed: testenv.Seed(t), snapshotEntries: never, tick: 50 * time.Millisecond, members: 3, factor: 2}, func(c *cluster) {
		c.lead(1, 3)
		c.putAtLeader(shardA, "a/1")
		c.startMove(shardA, 1, 3)
		c.awaitRecord(shardA, "the old replica is leaving", func(h system.ShardRecord) bool { return h.Leaving != 0 })
		c.cutPower(2)
		time.Sleep(4 * c.options.timeout())
		if c.storedReplica(1, shardA) == 0 {
			t.Fatal("the replica was wiped while it voted")
		}
		c.putAtLeader(shardA, "a/2")
		c.revive(c.nodes[1])
		c.awaitMove(shardA)
		c.heldBy(shardA, 2, 3)
		c.awaitWiped(1, shardA)
	})
}

// A node restarts with its old replica of a shard on disk and a new one in the record. Nothing of the old one stays.
func TestOldReplicaIsWipedBeforeItsSuccessorStarts(t *testing.T) {
	copysets(t, 4, func(c *cluster) {
		c.putAtLeader(shardA, "a/1")
		c.awaitKeys(3, shardA, 1)
		c.moveReplica(shardA, 3, 4)
		c.startMove(shardA, 1, 3)
		c.eventually("the node has the record", func() bool { return c.node(3).cluster.State().Shards[shardA].Joining != 0 })
		if err := c.at(3).db.Flush(); err != nil || c.storedReplica(3, shardA) != 3 {
			t.Fatalf("the old replica does not linger: %v", err)
		}
		c.cutPower(3)
		c.revive(c.nodes[2])
		c.awaitMove(shardA)
		c.awaitKeys(3, shardA, 1)
		old := raft.Prefix(shardA, 3)
		it, err := c.at(3).db.NewIter(&pebble.IterOptions{LowerBound: old, UpperBound: keys.PrefixEnd(old)})
		if err != nil {
			t.Fatal(err)
		}
		defer it.Close()
		if id := c.storedReplica(3, shardA); it.First() || id != 6 {
			t.Errorf("node 3 stores replica %d, want 6; it has keys of replica 3: %t", id, it.Valid())
		}
	})
}

// A power cut right after a wipe must not roll the system state back to where the replica was a member: it
// would start empty under its old ID and vote a second time.
func TestWipedReplicaDoesNotReturnAfterACrash(t *testing.T) {
	copysets(t, 4, func(c *cluster) {
		c.putAtLeader(shardA, "a/1")
		c.moveReplica(shardA, 3, 4)
		c.awaitWiped(3, shardA)
		c.cutPower(3)
		c.net.sever(c.linksOf(3)...)
		p, err := c.nodes[2].start()
		if err != nil {
			t.Fatal(err)
		}
		flushed, err := system.Open(p.db, raft.Prefix(1, 3))
		if err != nil || !flushed.State().Dropped(shardA, 3) {
			t.Fatalf("the removal is not on disk: %v", err)
		}
		if err := p.local.Start(); err != nil || len(p.local.Running()) != 0 {
			t.Fatalf("the node runs %v: %v", p.local.Running(), err)
		}
	})
}

// Two nodes of one copyset are removed at once. Their replicas vote until they have moved, and the system
// shard's leader, which never held the shard, finishes the removal.
func TestRemovedMembersAreDrainedFirst(t *testing.T) {
	copysets(t, 6, func(c *cluster) {
		c.place(1, c.nodes[5])
		c.putAtLeader(shardA, "a/1")
		for _, id := range []uint64{1, 2} {
			if err := c.node(6).cluster.RemoveMember(c.ctx, id, false, c.node(6).cluster.State().Cluster.Members); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * c.options.timeout())
		c.heldBy(shardA, 1, 2, 3)
		c.moveReplica(shardA, 1, 4)
		c.moveReplica(shardA, 2, 5)
		c.eventually("the members are removed", func() bool { return len(c.node(6).cluster.State().Removed) == 2 })
		c.heldBy(shardA, 3, 4, 5)
		c.awaitKeys(5, shardA, 1)
	})
}

// A leaving node may be waiting for a new member to take its replicas, so the system shard must add that member first.
func TestMemberJoinsWhileAnotherIsDrained(t *testing.T) {
	copysets(t, 4, func(c *cluster) {
		c.place(1, c.nodes[3])
		c.putAtLeader(shardA, "a/1")
		if err := c.node(4).cluster.RemoveMember(c.ctx, 3, false, c.node(4).cluster.State().Cluster.Members); err != nil {
			t.Fatal(err)
		}
		urls := []string{"peer-new"}
		id, err := c.node(4).cluster.AddMember(c.ctx, urls, false, 0)
		if err != nil {
			t.Fatal(err)
		}
		n := c.admit(4, urls, "disks-new")
		c.eventually("the system shard adds the new member", func() bool {
			m, err := c.leader(c.ctx, 1).replica(1).Members(c.ctx)
			return err == nil && len(m.Voters)+len(m.NonVoting) == 5
		})
		c.revive(n)
		c.moveReplica(shardA, 3, id)
		c.eventually("the member is removed", func() bool { return len(c.node(4).cluster.State().Removed) == 1 })
		c.heldBy(1, 1, 2, 4, id)
		c.awaitKeys(id, shardA, 1)
	})
}

// A member without data replicas is removed although another, with a lower or a higher replica ID, still has some.
func TestRemovalDoesNotWaitForAnother(t *testing.T) {
	for _, tc := range []struct{ drained, waiting uint64 }{{1, 2}, {2, 1}} {
		copysets(t, 6, func(c *cluster) {
			c.place(1, c.nodes[5])
			c.putAtLeader(shardA, "a/1")
			for _, id := range []uint64{tc.waiting, tc.drained} {
				if err := c.node(6).cluster.RemoveMember(c.ctx, id, false, c.node(6).cluster.State().Cluster.Members); err != nil {
					t.Fatal(err)
				}
			}
			c.moveReplica(shardA, tc.drained, 4)
			c.eventually("the drained member is removed", func() bool { return c.node(6).cluster.State().Removed[tc.drained].ID != 0 })
			c.heldBy(shardA, tc.waiting, 3, 4)
		})
	}
}

// The only replica moves to a node that is then removed itself. That node must take over all the same, or
// neither the move nor the removal could ever finish.
func TestLeavingReplicaYieldsToALeavingNode(t *testing.T) {
	untilShown(t, options{seed: testenv.Seed(t), snapshotEntries: never, tick: 50 * time.Millisecond, members: 3, factor: 1}, func(c *cluster) {
		c.place(1, c.nodes[2])
		c.putAtLeader(shardA, "a/1")
		heal := c.drop(shardA, func(_ link, m *raftpb.Message) bool { return m.Type == raftpb.TimeoutNow })
		c.startMove(shardA, 1, 2)
		c.awaitRecord(shardA, "the old replica is leaving", func(h system.ShardRecord) bool { return h.Leaving != 0 })
		if err := c.node(3).cluster.RemoveMember(c.ctx, 2, false, c.node(3).cluster.State().Cluster.Members); err != nil {
			t.Fatal(err)
		}
		time.Sleep(c.options.timeout())
		heal()
		c.awaitMove(shardA)
		c.moveReplica(shardA, 2, 3)
		c.eventually("the member is removed", func() bool { return len(c.node(3).cluster.State().Removed) == 1 })
		c.awaitKeys(3, shardA, 1)
	})
}

// The leaving replica leads, its replacement is down, and the other two voters are on leaving nodes. One of
// those must take over.
func TestLeavingReplicaYieldsPastADeadVoter(t *testing.T) {
	copysets(t, 7, func(c *cluster) {
		c.lead(1, 7)
		c.lead(shardA, 1)
		c.putAtLeader(shardA, "a/1")
		heal := c.drop(shardA, func(_ link, m *raftpb.Message) bool { return m.Type == raftpb.TimeoutNow })
		c.startMove(shardA, 1, 4)
		c.awaitRecord(shardA, "the old replica is leaving", func(h system.ShardRecord) bool { return h.Leaving != 0 })
		for _, id := range []uint64{2, 3} {
			if err := c.node(7).cluster.RemoveMember(c.ctx, id, false, c.node(7).cluster.State().Cluster.Members); err != nil {
				t.Fatal(err)
			}
		}
		c.cutPower(4)
		time.Sleep(c.options.timeout())
		heal()
		c.awaitMove(shardA)
		c.revive(c.nodes[3]) // it failed before its promotion
		c.heldBy(shardA, 2, 3, 4)
	})
}

// With a factor, a new member gets only a system replica. Unsetting the factor gives every node every shard.
func TestJoinAndUnsetTheFactor(t *testing.T) {
	copysets(t, 4, func(c *cluster) {
		c.putAtLeader(shardB, "b/1")
		urls := []string{"peer-new"}
		id, err := c.node(1).cluster.AddMember(c.ctx, urls, false, 0)
		if err != nil {
			t.Fatal(err)
		}
		c.revive(c.admit(1, urls, "disks-new"))
		c.heldBy(1, 1, 2, 3, 4, id)
		if running := c.at(id).local.Running(); len(running) != 0 {
			t.Fatalf("the new member runs %v", running)
		}
		if err := c.node(1).cluster.SetPlacement(c.ctx, func(p *system.PlacementRecord) { p.Factor = 0 }); err != nil {
			t.Fatal(err)
		}
		c.heldBy(shardA, 1, 2, 3, 4, id)
		c.heldBy(shardB, 1, 2, 3, 4, id)
		c.awaitKeys(id, shardB, 1)
		c.awaitKeys(3, shardB, 1)
	})
}

// A node starts although one of its shards has no quorum.
func TestNodeStartsWithoutADataQuorum(t *testing.T) {
	copysets(t, 6, func(c *cluster) {
		c.putAtLeader(shardA, "a/1")
		c.awaitKeys(3, shardA, 1)
		for id := uint64(3); id > 0; id-- {
			c.cutPower(id)
		}
		started := meanwhile(func() (none struct{}, err error) { return none, c.nodes[2].restart(c.ctx) })
		c.eventually("the node serves", func() bool { return closed(started.done) })
		must(t, started)
	})
}
