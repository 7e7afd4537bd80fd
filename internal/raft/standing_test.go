package raft

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/vfs"
)

// readCounter counts the reads of a file system.
type readCounter struct{ reads atomic.Int64 }

func (c *readCounter) MaybeError(op vfs.Op) error {
	if op == vfs.OpRead {
		c.reads.Add(1)
	}
	return nil
}

// withIdleReplica restarts one of three nodes alone, in a term above the first election's.
func withIdleReplica(t *testing.T, fn func(nd *testNode, disk *readCounter)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		nd, _ := c.leader(0)
		c.addTimes(nd, "a", 1)
		c.close()
		disk := new(readCounter)
		nd.faults = disk
		c.start(nd)
		time.Sleep(time.Second)
		synctest.Wait() // a pre-vote at this instant also reads the log
		fn(nd, disk)
	})
}

func TestOutdatedNominationStartsNoElection(t *testing.T) {
	withIdleReplica(t, func(nd *testNode, _ *readCounter) {
		standing, membership := nd.r.standing(), nd.host.LeaderlessShards()[testShard].Membership
		campaigns := func(term, membership uint64) bool {
			nd.host.ServePolls([]Poll{{ShardID: testShard, Nominate: term, Membership: membership}})
			time.Sleep(50 * time.Millisecond)
			return nd.host.durable.End(testShard).Term > standing.Term
		}
		if campaigns(standing.Term-1, membership) {
			t.Error("the replica has campaigned for an earlier term's nomination")
		}
		if campaigns(standing.Term, membership-1) {
			t.Error("the replica has campaigned for an earlier membership's nomination")
		}
		if !campaigns(standing.Term, membership) {
			t.Error("the replica has ignored a current nomination")
		}
	})
}

func TestPollsReadTheLogOnce(t *testing.T) {
	withIdleReplica(t, func(nd *testNode, disk *readCounter) {
		before := disk.reads.Load()
		for range 10 {
			if standing := nd.host.ServePolls([]Poll{{ShardID: testShard}})[testShard]; !standing.Idle || standing.LogIndex < nd.r.Applied() {
				t.Errorf("standing: %+v", standing)
			}
		}
		if reads := disk.reads.Load() - before; reads != 1 {
			t.Errorf("ten polls have read the log %d times", reads)
		}
	})
}
