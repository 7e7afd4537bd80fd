//go:build integration

package sim

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/placement/control"
)

// Only a holder reshards, targets are born on the sources' nodes, and a merge needs its sources together.
func TestReshardsWithinACopyset(t *testing.T) {
	copysets(t, 6, func(c *cluster) {
		c.putAtLeader(shardB, "b/1")
		c.putAtLeader(shardB, "b/z")
		var elsewhere *control.ElsewhereError
		if _, err := c.node(1).splitting("b/m").wait(); !errors.As(err, &elsewhere) || !slices.Equal(elsewhere.Nodes, []uint64{4, 5, 6}) {
			t.Fatalf("a split on a node without the shard: %v", err)
		}
		c.node(4).merging("b").ends(control.ErrApart)
		if _, err := c.node(4).splitting("a/m", "b/m").wait(); !errors.Is(err, control.ErrApart) || strings.Contains(err.Error(), "merge") {
			t.Fatalf("a split of shards on different nodes: %v", err)
		}
		c.node(4).splitting("b/m").commits()
		const left, right, merged = shardB + 1, shardB + 2, shardB + 3
		c.heldBy(left, 4, 5, 6)
		c.heldBy(right, 4, 5, 6)
		c.eventually("a node without the shard has the new map", func() bool { return c.node(1).local.Layout().State.Active(right) })
		c.awaitWiped(5, shardB)

		c.putAtLeader(shardA, "a/1")
		for node := uint64(1); node <= 3; node++ {
			c.moveReplica(left, node+3, node)
		}
		if err := c.node(1).member.Resharding.AutoMerge(c.ctx, []byte("b"), nil); !errors.Is(err, control.ErrManual) {
			t.Fatalf("an automatic merge of an initial split: %v", err)
		}
		c.node(1).merging("b").commits()
		c.heldBy(merged, 1, 2, 3)
		c.awaitKeys(2, merged, 2)
		c.awaitWiped(4, left)
	})
}

// A move of another shard leaves a reshard alone. A move of its source aborts it, and the next one waits: it
// would otherwise make the joining replica's node an initial voter of the targets.
func TestMoveAbortsTheReshardOfItsShard(t *testing.T) {
	copysets(t, 4, func(c *cluster) {
		split, resume := c.holdAt("copied keys", func() operation { return c.node(1).splitting("a/m") })
		c.startMove(shardB, 2, 3)
		if !c.records().Reshard.Running {
			t.Fatal("a move of another shard aborted the reshard")
		}
		heal := c.drop(shardA, func(l link, _ *raftpb.Message) bool { return l.from == 4 })
		c.startMove(shardA, 3, 4)
		resume()
		split.aborts()
		c.node(1).splitting("a/m").ends(control.ErrMembers)
		heal()
		c.awaitMove(shardA)
		next := c.records().Cluster.NextShard
		c.node(4).splitting("a/m").commits()
		c.heldBy(next, 1, 2, 4)
	})
}

// A node that misses a reshard keeps the source while the records give it an inactive replica of a target.
func TestSourceStaysUntilTheTargetsHaveMovedAway(t *testing.T) {
	copysets(t, 4, func(c *cluster) {
		const left, right = shardB + 1, shardB + 2
		c.putAtLeader(shardA, "a/1")
		c.net.setDecide(func(l link, _ bool, m *raftpb.Message) fate {
			return fate{lose: (l.to == 3 || l.from == 3) && m.ShardID >= left}
		})
		c.node(1).splitting("a/m").commits()
		c.eventually("the node routes by the new map", func() bool { return c.node(3).local.Layout().State.Active(left) })
		c.moveReplica(left, 3, 4)
		time.Sleep(4 * c.options.timeout())
		if c.storedReplica(3, shardA) == 0 {
			t.Fatal("the source was wiped before the node's replica of a target was active")
		}
		c.moveReplica(right, 3, 4)
		for _, id := range []uint64{shardA, left, right} {
			c.awaitWiped(3, id)
		}
	})
}
