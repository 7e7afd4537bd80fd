package raft

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pvfs "github.com/cockroachdb/pebble/v2/vfs"
	"github.com/lni/vfs"
)

// stalledSyncs blocks every fsync while a channel is set.
type stalledSyncs struct{ until atomic.Pointer[chan struct{}] }

func (s *stalledSyncs) MaybeError(op vfs.Op) error {
	if until := s.until.Load(); until != nil && op == vfs.OpSync {
		<-*until
	}
	return nil
}

// soleVoter starts a voter on a disk that can lose power, and a learner that has caught up.
func soleVoter(t *testing.T) (c *cluster, voter, learner *testNode, disk *stalledSyncs) {
	t.Helper()
	c, disk = newCluster(t, 0), &stalledSyncs{}
	voter = &testNode{id: 1, raftFS: vfs.NewStrictMem(), state: pvfs.NewCrashableMem(), faults: disk}
	c.nodes = append(c.nodes, voter)
	c.start(voter)
	c.leader(0)
	learner = c.join(2)
	c.addNonVoting(2)
	c.addTimes(voter, "before", 1)
	await(t, func() bool { return learner.m.get("before") == 1 })
	return c, voter, learner, disk
}

func (c *cluster) addTimes(nd *testNode, cell string, times int) {
	c.t.Helper()
	for range times {
		if _, err := c.add(nd, cell); err != nil {
			c.t.Fatal(err)
		}
	}
}

// loseWrites runs during and then restarts the node without anything that it wrote meanwhile.
func (c *cluster) loseWrites(nd *testNode, during func()) {
	state := nd.state.(*pvfs.MemFS).CrashClone(pvfs.CrashCloneCfg{})
	nd.raftFS.SetIgnoreSyncs(true)
	during()
	c.stop(nd)
	nd.raftFS.ResetToSyncedState()
	nd.raftFS.SetIgnoreSyncs(false)
	nd.state = state
	c.net.heal()
	c.start(nd)
	c.leader(0)
}

func TestLearnerAppliesOnlyDurableEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, voter, learner, disk := soleVoter(t)
		defer c.close()
		c.loseWrites(voter, func() {
			resume := make(chan struct{})
			disk.until.Store(&resume)
			if _, err := c.add(voter, "ghost"); err == nil {
				t.Error("a write was acknowledged before its fsync")
			}
			c.net.isolate(c.addr(1))
			close(resume)
		})
		c.addTimes(voter, "after", 1)
		time.Sleep(5 * time.Second)
		for _, nd := range []*testNode{voter, learner} {
			if ghost, after := nd.m.get("ghost"), nd.m.get("after"); ghost != 0 || after != 1 {
				t.Errorf("replica %d has ghost=%d, after=%d", nd.id, ghost, after)
			}
		}
	})
}

// A learner that diverged, here because the voter's disk lied, never counts as caught up.
func TestDivergedLearnerIsNotPromoted(t *testing.T) {
	for ghosts := range 5 {
		synctest.Test(t, func(t *testing.T) {
			c, voter, learner, _ := soleVoter(t)
			defer c.close()
			c.loseWrites(voter, func() {
				c.addTimes(voter, "ghost", ghosts)
				await(t, func() bool { return learner.m.get("ghost") == uint64(ghosts) })
			})
			c.addTimes(voter, "after", 5)
			time.Sleep(5 * time.Second)
			live := Live(t.Context(), voter.r, 2, func(ctx context.Context) (uint64, error) { return learner.r.AppliedInTerm(ctx), nil })
			if live != (ghosts == 0) {
				t.Errorf("with %d diverged entries the learner counts as caught up: %t", ghosts, live)
			}
		})
	}
}
