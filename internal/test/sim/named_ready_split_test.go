//go:build integration

package sim

import (
	"context"
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
)

func TestStartedNodeWaitsForTheTargetsOfAMissedSplit(t *testing.T) {
	copysets(t, 4, func(c *cluster) {
		const target = shardB + 1
		c.cutPower(3)
		c.putAtLeader(shardA, "a/1")
		c.node(1).splitting("a/m").commits()
		heal := c.drop(target, func(l link, _ *raftpb.Message) bool { return l.from == 3 })
		c.revive(c.nodes[2])
		await := func() error {
			ctx, cancel := context.WithTimeout(c.ctx, c.options.timeout())
			defer cancel()
			return c.node(3).local.AwaitServing(ctx)
		}
		if await() == nil {
			t.Fatal("the node is ready without the data of a new shard")
		}
		heal()
		if err := await(); err != nil || c.node(3).shards()[target] == nil {
			t.Errorf("the node does not serve the new shard: %v", err)
		}
	})
}
