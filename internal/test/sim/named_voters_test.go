//go:build integration

package sim

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/system"
)

// awaitVoters waits until the system shard has the voters that its cap asks for, except on some nodes, and returns them.
func (c *cluster) awaitVoters(except ...uint64) (voters []uint64) {
	c.tb.Helper()
	c.eventually("the system shard has its voters", func() bool {
		state := c.records()
		m, err := c.leader(c.ctx, shardmap.SystemShard).cluster.Replica().Members(c.ctx)
		voters = state.StoringNodes(shardmap.SystemShard)
		wrong := slices.ContainsFunc(voters, func(node uint64) bool {
			return m.Voters[state.ReplicaOf(shardmap.SystemShard, node)] == "" || slices.Contains(except, node)
		})
		return err == nil && !wrong && len(voters) == cmp.Or(state.Placement.SystemVoters, len(state.Nodes)) &&
			len(m.NonVoting) == len(state.Nodes)-len(voters)
	})
	return voters
}

func capped(t *testing.T, fn func(c *cluster, voters []uint64)) {
	t.Helper()
	driven(t, 7, []string{"b"}, func(c *cluster) {
		c.setPlacement(func(p *system.PlacementRecord) { p.SystemVoters, p.DeadAfter, p.Paused = 3, 5, true })
		fn(c, c.awaitVoters())
	})
}

func TestStandbysServeAndVoteAgain(t *testing.T) {
	capped(t, func(c *cluster, _ []uint64) {
		for _, p := range c.alive() {
			p.put(c.tb, "a/x", "1")
		}
		c.setPlacement(func(p *system.PlacementRecord) { p.SystemVoters = 0 })
		c.awaitVoters()
	})
}

// Without a cap, the fourth failure of seven stops the system shard.
func TestDeadVotersAreReplaced(t *testing.T) {
	capped(t, func(c *cluster, voters []uint64) {
		for range 4 {
			c.cutPower(voters[0])
			voters = c.awaitVoters(voters[0])
		}
	})
}

func TestStandbysAreNoQuorum(t *testing.T) {
	capped(t, func(c *cluster, voters []uint64) {
		c.cutPower(voters[0])
		c.cutPower(voters[1])
		time.Sleep(15 * time.Second)
		for _, p := range c.alive() {
			if leader := p.cluster.Leader(); leader != 0 || c.askOracle(p) == nil {
				c.tb.Errorf("node %d names the leader %d, or gets revisions", p.node.id, leader)
			}
		}
		c.revive(c.nodes[voters[0]-1])
		c.awaitVoters(voters[1])
	})
}

func TestStatusShowsAnUnfinishedChangeOfVoters(t *testing.T) {
	capped(t, func(c *cluster, _ []uint64) {
		warns := func() bool {
			status := c.leader(c.ctx, shardmap.SystemShard).member.Placing.Status(c.ctx, time.Second)
			return slices.ContainsFunc(status.GetWarnings(), func(w string) bool { return strings.Contains(w, "voters are still changing") })
		}
		if warns() {
			c.tb.Error("a warning after the change has finished")
		}
		c.setPlacement(func(p *system.PlacementRecord) { p.SystemVoters = 7 })
		c.eventually("the status warns", warns)
	})
}
