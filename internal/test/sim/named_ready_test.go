//go:build integration

package sim

import (
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
)

// A replica that has just started knows no leader, whether or not its shard has one.
func TestStartedReplicaWithoutALeaderHasNotCaughtUp(t *testing.T) {
	bubble(t, func(c *cluster) {
		ctx := c.tb.Context()
		c.cutPower(3)
		rev := c.node(1).put(c.tb, "b/k", "missed")
		hear := c.drop(shardB, func(l link, _ *raftpb.Message) bool { return l.to == 3 })
		if err := c.nodes[2].restart(ctx); err != nil {
			c.tb.Fatal(err)
		}
		p := c.node(3)
		for range 2 { // at once, and when only the reports of other nodes tell of the leader
			if err := p.router.AwaitCaughtUp(ctx); err == nil {
				c.tb.Fatal("the node has caught up without a message from the shard's leader")
			}
		}
		hear()
		if err := p.router.AwaitCaughtUp(ctx); err != nil || p.shards()[shardB].Store().Rev() < rev {
			c.tb.Errorf("revision %d after a write at %d: %v", p.shards()[shardB].Store().Rev(), rev, err)
		}
	})
}

func TestStartedNodeDoesNotWaitForADeadShard(t *testing.T) {
	bubble(t, func(c *cluster) {
		c.cutPower(3)
		c.withoutLeader(shardB)
		if err := c.nodes[2].restart(c.tb.Context()); err != nil {
			c.tb.Fatal(err)
		}
		if err := c.node(3).router.AwaitCaughtUp(c.tb.Context()); err != nil {
			c.tb.Error(err)
		}
	})
}
