//go:build integration

package sim

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/system"
)

// preferenceFor gives half of the seeds a leader preference.
func preferenceFor(seed uint64) string {
	return []string{"", "", "node=node-1", "node=node-2,node=node-3"}[seed%4]
}

func (c *cluster) prefer(list string) {
	c.tb.Helper()
	c.eventually("the preference is set", func() bool {
		return c.alive()[0].cluster.SetPlacement(c.ctx, func(p *system.PlacementRecord) { p.PreferredLeaders = list }) == nil
	})
}

// leaderships counts the active shards that each node leads, including the system shard. Node 0 stands for none.
func (c *cluster) leaderships() map[uint64]int {
	count := make(map[uint64]int)
	for _, id := range append(slices.Collect(maps.Keys(c.newestState().Shards)), shardmap.SystemShard) {
		if p := c.leads(id); p != nil {
			count[p.node.id]++
		} else {
			count[0]++
		}
	}
	return count
}

// awaitLeaders waits until exactly some nodes lead, and returns how long that took.
func (c *cluster) awaitLeaders(within time.Duration, want ...uint64) time.Duration {
	c.tb.Helper()
	began := time.Now()
	for ; !slices.Equal(slices.Sorted(maps.Keys(c.leaderships())), want); time.Sleep(liveTick) {
		if time.Since(began) > within {
			c.tb.Fatalf("leaderships after %v: %v, want all on %v", within, c.leaderships(), want)
		}
	}
	return time.Since(began)
}

func (c *cluster) wantStableLeaders() {
	c.tb.Helper()
	terms := c.terms()
	if time.Sleep(15 * time.Second); c.terms() != terms {
		c.tb.Fatalf("leaders still change: %v", c.leaderships())
	}
}

// preferring runs a test in which node 3 leads everything, and node 2 is the second choice.
func preferring(t *testing.T, splits []string, fn func(c *cluster)) {
	t.Helper()
	withDisks(t, options{splits: splits}, func(c *cluster) {
		c.prefer("node=node-3,node=node-2")
		t.Log("converged after", c.awaitLeaders(8*time.Second, 3))
		fn(c)
	})
}

func TestPreferenceGathersLeadersAndFollowsSplits(t *testing.T) {
	for _, splits := range [][]string{nil, strings.Split("01234abcdefghijklmnopqrstuvwxyz", "")} {
		preferring(t, splits, func(c *cluster) {
			c.node(1).splitting("b/m", "b/n").commits()
			c.awaitLeaders(3*time.Second, 3)
		})
	}
}

func TestPreferenceChangesWithoutFailingARenewal(t *testing.T) {
	preferring(t, fourShards, func(c *cluster) {
		c.loadDisks(7*time.Second, func() { c.prefer("node=node-1") })
		c.awaitLeaders(0, 1)
		c.wantStableLeaders()
		c.prefer("")
		c.awaitLeaders(5*time.Second, 1, 2, 3)
	})
}

func TestPreferenceBacksOffFromACrashLoop(t *testing.T) {
	preferring(t, []string{"b"}, func(c *cluster) {
		for _, probation := range []time.Duration{10 * time.Second, 20 * time.Second} {
			c.cutPower(3)
			c.awaitLeaders(8*time.Second, 2)
			c.revive(c.nodes[2])
			if took := c.awaitLeaders(probation+5*time.Second, 3); took < probation-2*time.Second {
				t.Errorf("the leaders returned after %v, want about %v", took, probation)
			}
		}
	})
}

func TestPreferenceIsOverridden(t *testing.T) {
	for name, fault := range map[string]func(c *cluster){
		"slow disk": func(c *cluster) { c.loadDisks(10*time.Second, func() { c.slowDisk(3, slowSync) }) },
		"cut link":  func(c *cluster) { (&outage{cut: []link{{1, 3}, {3, 1}}}).inflict(c) },
		"shutdown":  func(c *cluster) { c.node(3).member.Placement.Leave(c.ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			preferring(t, []string{"b"}, func(c *cluster) {
				fault(c)
				c.awaitLeaders(10*time.Second, 2)
				c.wantStableLeaders()
			})
		})
	}
}

func TestPreferenceUndoesMoveLeaderAfterAProbation(t *testing.T) {
	preferring(t, []string{"b"}, func(c *cluster) {
		time.Sleep(2 * time.Second)
		if !c.node(3).member.Placement.MoveLeaders(c.ctx, 2) {
			t.Fatal("the leader did not move")
		}
		if took := c.awaitLeaders(15*time.Second, 3); took < 8*time.Second {
			t.Errorf("the leaders returned after %v", took)
		}
	})
}

// The target campaigns, but only node 1 can win an election.
func TestMoveLeaderFailsIfAnotherNodeIsElected(t *testing.T) {
	preferring(t, []string{"b"}, func(c *cluster) {
		time.Sleep(2 * time.Second)
		c.net.setDecide(func(l link, system bool, m *raftpb.Message) fate {
			return fate{lose: system && l.to != 1 && (m.Type == raftpb.RequestVoteResp || m.Type == raftpb.RequestPreVoteResp)}
		})
		if c.node(3).member.Placement.MoveLeaders(c.ctx, 2) {
			t.Error("the move to node 2 succeeded, although that node cannot be elected")
		}
	})
}

// A preferred standby gains a vote, leads only the shards that it holds, and gives them up when it is drained.
func TestPreferenceUnderAFactorAndACap(t *testing.T) {
	o := options{seed: testenv.Seed(t), splits: []string{"b"}, snapshotEntries: never, tick: liveTick, members: 6, factor: 3, driver: true}
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, o)
		defer c.close()
		c.configure(func(p *system.PlacementRecord) { p.SystemVoters, p.Paused = 3, true })
		c.awaitVoters()
		node := c.records().Standbys()[0]
		want := 1 + len(c.node(node).shards())
		c.prefer("node=gone,node=" + address("node", node))
		c.eventually("the standby leads", func() bool { return c.leaderships()[node] == want })
		status := c.node(node).member.Placing.Status(c.ctx, time.Second)
		if !strings.Contains(strings.Join(status.GetWarnings(), ";"), `"node=gone" matches no member`) {
			t.Errorf("warnings: %q", status.GetWarnings())
		}
		if err := c.node(node).cluster.Drain(c.ctx, node, true); err != nil {
			t.Fatal(err)
		}
		c.eventually("the drained node leads nothing", func() bool { return c.leaderships()[node] == 0 })
	})
}

// Each attempt at a transfer pauses a shard, so a node that seems fit but never campaigns must not get one per shard.
func TestPreferenceSkipsANodeThatDoesNotTakeOver(t *testing.T) {
	preferring(t, fourShards, func(c *cluster) {
		c.net.setDecide(func(l link, _ bool, m *raftpb.Message) fate {
			return fate{lose: l.to == 1 && m.Type == raftpb.TimeoutNow}
		})
		c.prefer("node=node-1,node=node-2")
		c.awaitLeaders(15*time.Second, 2)
	})
}

func TestPreferenceWarnsOfAProbation(t *testing.T) {
	o := options{seed: testenv.Seed(t), splits: []string{"b"}, snapshotEntries: never, tick: liveTick, members: 3, factor: 3, driver: true}
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, o)
		defer c.close()
		c.prefer("node=" + address("node", 3))
		c.awaitLeaders(time.Minute, 3)
		time.Sleep(5 * time.Second)
		if !c.node(3).member.Placement.MoveLeaders(c.ctx, 2) {
			t.Fatal("the leader did not move")
		}
		warns := func() bool {
			status := c.node(1).member.Placing.Status(c.ctx, time.Second)
			return strings.Contains(strings.Join(status.GetWarnings(), ";"), address("node", 3)+" is on probation, and may lead in about")
		}
		c.eventually("the status warns", warns)
		c.eventually("the warning ends", func() bool { return !warns() })
	})
}
