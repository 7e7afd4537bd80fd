//go:build integration

package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
	"github.com/latchkey-db/latchkey/system/planner"
)

// driven runs a test on a cluster with a factor of 3, placement drivers and a window of one second. The
// first shard is on the nodes 1 to 3.
func driven(t *testing.T, size int, splits []string, fn func(c *cluster)) {
	t.Helper()
	untilShown(t, options{
		seed: testenv.Seed(t), splits: splits, snapshotEntries: never, tick: 100 * time.Millisecond,
		members: size, factor: 3, driver: true,
	}, func(c *cluster) {
		c.setPlacement(func(p *system.PlacementRecord) { p.Window = 1 })
		fn(c)
	})
}

func (c *cluster) setPlacement(edit func(*system.PlacementRecord)) {
	c.tb.Helper()
	if err := c.leader(c.ctx, shardmap.SystemShard).member.Placing.Set(c.ctx, edit); err != nil {
		c.tb.Fatal(err)
	}
}

// awaitPlacement waits until a condition holds and the driver has nothing to do.
func (c *cluster) awaitPlacement(what string, ok func(*system.State) bool) *system.State {
	c.tb.Helper()
	for deadline := time.Now().Add(5 * time.Minute); ; time.Sleep(time.Second) {
		state, status := c.records(), c.alive()[0].member.Placing.Status(c.ctx, time.Second)
		if ok(state) && !status.GetStale() && len(status.GetRunning())+len(status.GetPlan()) == 0 {
			return state
		}
		if time.Now().After(deadline) {
			c.tb.Fatalf("not within five minutes: %s: %v", what, status)
		}
	}
}

// A dead node's replicas are replaced, but a new system leader first listens for the whole period.
func TestDriverReplacesADeadNode(t *testing.T) {
	driven(t, 5, nil, func(c *cluster) {
		c.setPlacement(func(p *system.PlacementRecord) { p.DeadAfter = 10 })
		c.putAtLeader(2, "a")
		c.place(shardmap.SystemShard, c.nodes[3])
		c.cutPower(3)
		time.Sleep(5 * time.Second)
		c.place(shardmap.SystemShard, c.nodes[4])
		time.Sleep(8 * time.Second)
		if record := c.records().Shards[2]; record.Move.To != 0 {
			c.tb.Fatalf("the new leader has listened for only 8 seconds, and recorded %+v", record.Move)
		}
		state := c.awaitPlacement("node 3 is replaced", func(s *system.State) bool { return s.ReplicaOf(2, 3) == 0 })
		to := state.Shards[2].Move.To
		c.heldBy(2, 1, 2, to)
		c.awaitKeys(to, 2, 1)
	})
}

// A drain whose target fails is cancelled and goes to another node, long before the target counts as dead.
func TestDriverCancelsAStuckMove(t *testing.T) {
	driven(t, 5, nil, func(c *cluster) {
		c.place(shardmap.SystemShard, c.nodes[1])
		time.Sleep(2 * time.Second) // every node reports
		c.cutPower(4)
		if err := c.node(2).cluster.Drain(c.ctx, 1, true); err != nil {
			c.tb.Fatal(err)
		}
		c.awaitRecord(2, "the driver moves to the failed node", func(h system.ShardRecord) bool { return h.Move.To == 4 })
		c.awaitRecord(2, "the move is cancelled", func(h system.ShardRecord) bool { return h.Move.Cancelled })
		c.awaitPlacement("node 1 is drained", func(s *system.State) bool { return s.ReplicaOf(2, 1) == 0 })
		c.heldBy(2, 2, 3, 5)
	})
}

// A loaded shard is split and spread over idle nodes, the placement then rests, and idle shards are merged again.
func TestDriverSplitsSpreadsAndMerges(t *testing.T) {
	driven(t, 6, nil, func(c *cluster) {
		c.setPlacement(func(p *system.PlacementRecord) { p.Auto, p.SplitLoad = true, 35 })
		load, stop := context.WithCancel(c.ctx)
		defer stop()
		for i := range 10 {
			key := fmt.Appendf(nil, "k%d", i)
			c.wg.Go(func() {
				for pause(load, 200*time.Millisecond) {
					id := c.node(1).cluster.State().Map.Owner(keys.Position(key))
					if p := c.leads(id); p != nil {
						_, _ = shard.WriteOne(load, p.local.Get(id), nil, shard.KindPut, &pb.PutRequest{Key: key}) // a frozen shard refuses
					}
				}
			})
		}
		spread := c.awaitPlacement("two shards are on different copysets", func(s *system.State) bool {
			r := s.Map.Ranges()
			return len(r) == 2 && !slices.ContainsFunc(s.StoringNodes(r[0].Shard), func(n uint64) bool { return s.ReplicaOf(r[1].Shard, n) != 0 })
		})
		ids := []uint64{spread.Map.Ranges()[0].Shard, spread.Map.Ranges()[1].Shard}
		time.Sleep(10 * time.Second)
		if now := c.records(); now.Cluster.Epoch != spread.Cluster.Epoch || now.VersionOf(ids) != spread.VersionOf(ids) {
			c.tb.Fatalf("the placement changed under a steady load, from %+v to %+v", spread.Shards, now.Shards)
		}
		stop()
		merged := c.awaitPlacement("the shards are merged", func(s *system.State) bool { return len(s.Shards) == 1 })
		id := merged.Map.Ranges()[0].Shard
		c.awaitKeys(merged.StoringNodes(id)[0], id, 10)
	})
}

func TestPlanOmitsTheRunningSplit(t *testing.T) {
	driven(t, 3, nil, func(c *cluster) {
		for i := range 10 {
			if err := c.command(2, shard.KindPut, &pb.PutRequest{Key: fmt.Appendf(nil, "k%d", i), Value: make([]byte, 10<<10)}); err != nil {
				c.tb.Fatal(err)
			}
		}
		var copied atomic.Bool
		c.atStep.Store(new(func(ctx context.Context, at string) {
			if at == "copied keys" {
				copied.Store(true)
				<-ctx.Done()
			}
		}))
		c.setPlacement(func(p *system.PlacementRecord) { p.Auto, p.SplitBytes = true, 64<<10 })
		c.eventually("the driver splits the shard", copied.Load)
		if status := c.node(1).member.Placing.Status(c.ctx, time.Second); len(status.GetRunning()) != 1 || len(status.GetPlan()) != 0 {
			c.tb.Errorf("running %v, planned %v", status.GetRunning(), status.GetPlan())
		}
	})
}

// A joining replica applies old writes. When it then leads, it must not report them as load.
func TestReplayedWritesAreNoLoad(t *testing.T) {
	copysets(t, 4, func(c *cluster) {
		c.lead(1, 1)
		c.setInterfere(func(k call) interference { return interference{refuse: k.to == 4} }) // delays the promotion
		c.startMove(shardA, 0, 4)
		c.eventually("the replica has its snapshot", func() bool {
			d := c.node(4).local.Get(shardA)
			return d != nil && d.Descriptor().HasDescriptor()
		})
		heal := c.drop(shardA, func(l link, _ *raftpb.Message) bool { return l.to == 4 })
		for range 100 {
			c.putAtLeader(shardA, "a/1")
		}
		time.Sleep(15 * time.Second)
		heal()
		c.eventually("the replica catches up", func() bool { return c.node(4).local.Get(shardA).Store().Stats().Puts >= 100 })
		c.setInterfere(func(call) interference { return interference{} })
		c.awaitMove(shardA)
		c.lead(shardA, 4)
		var report reports.Shard
		c.eventually("the new leader reports", func() bool {
			report, _ = c.node(1).member.Board.Shard(shardA)
			return report.Node == 4
		})
		if report.Writes != 0 {
			c.tb.Errorf("an idle shard takes %.1f writes/s", report.Writes)
		}
	})
}

// Any node takes an operator's requests, and rejects those that the nodes which are up cannot carry out.
func TestOperatorRequestsOnAnyNode(t *testing.T) {
	driven(t, 6, []string{"m"}, func(c *cluster) {
		c.setPlacement(func(p *system.PlacementRecord) { p.Paused = true })
		c.putAtLeader(2, "a")
		c.putAtLeader(3, "x")
		d := c.node(6).member.Placing
		want := func(what string, got, want error) {
			c.tb.Helper()
			if !errors.Is(got, want) {
				c.tb.Fatalf("%s: got %v, want %v", what, got, want)
			}
		}
		want("a merge of shards on different nodes", d.Merge(c.ctx, []byte("m"), nil), nil)
		c.heldBy(4, 1, 2, 3)
		c.awaitKeys(1, 4, 2)
		want("a split of a remote shard", d.Split(c.ctx, [][]byte{[]byte("t")}, nil), nil)
		c.heldBy(6, 1, 2, 3)

		c.place(shardmap.SystemShard, c.nodes[5])
		c.cutPower(4)
		before := c.records()
		want("a move to a node that has just failed", d.Move(c.ctx, 5, 1, 4, func() {}), planner.ErrUnsafe)
		want("a factor above the nodes that are up", d.Set(c.ctx, func(p *system.PlacementRecord) { p.Factor = 6 }), planner.ErrUnsafe)
		want("a factor above the nodes", d.Set(c.ctx, func(p *system.PlacementRecord) { p.Factor = 7 }), system.ErrTooFewNodes)
		if err := c.nodes[3].restart(c.ctx); err != nil {
			c.tb.Fatal(err)
		}
		c.cutPower(2)
		c.cutPower(3)
		want("a move of a shard without a quorum", d.Move(c.ctx, 5, 1, 5, func() {}), planner.ErrUnsafe)
		want("a drain of its last node", d.Drain(c.ctx, 1, true), planner.ErrUnsafe)
		if now := c.records(); now.Placement != before.Placement || now.Shards[5].Version != before.Shards[5].Version {
			c.tb.Fatalf("rejected requests changed %+v and %+v", now.Placement, now.Shards[5])
		}
	})
}

// configure edits the placement settings, and sets the factor to 3.
func (c *cluster) configure(edit func(*system.PlacementRecord)) {
	c.eventually("the settings change", func() bool {
		p := c.leads(1)
		return p != nil && p.cluster.SetPlacement(c.ctx, func(p *system.PlacementRecord) {
			edit(p)
			p.Factor = 3
		}) == nil
	})
}
