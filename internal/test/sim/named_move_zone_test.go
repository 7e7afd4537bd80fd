//go:build integration

package sim

import (
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/system"
)

// The old and the new replica of a move fail together while the old node's requests drain.
func TestMoveSurvivesTheLossOfItsZone(t *testing.T) {
	copysets(t, 6, func(c *cluster) {
		c.startMove(shardA, 3, 4)
		c.awaitRecord(shardA, "the old replica is leaving", func(h system.ShardRecord) bool { return h.Leaving != 0 })
		time.Sleep(c.options.timeout() / 2)
		c.cutPower(3)
		c.cutPower(4)
		c.putAtLeader(shardA, "a/1")
		c.awaitMove(shardA)
		c.moveReplica(shardA, 4, 5)
		c.heldBy(shardA, 1, 2, 5)
		c.awaitKeys(5, shardA, 1)
	})
}

// The leader fails for good before the new replica votes. The old replica's vote carries the promotion.
func TestMoveSurvivesTheLossOfItsLeader(t *testing.T) {
	copysets(t, 4, func(c *cluster) {
		c.lead(shardA, 1)
		c.startMove(shardA, 3, 4)
		c.awaitRecord(shardA, "the old replica is leaving", func(h system.ShardRecord) bool { return h.Leaving != 0 })
		c.cutPower(1)
		c.awaitMove(shardA)
		c.heldBy(shardA, 1, 2, 4)
		c.putAtLeader(shardA, "a/1")
	})
}
