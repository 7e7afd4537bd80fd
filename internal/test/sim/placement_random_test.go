//go:build integration

package sim

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/system"
)

// Seven nodes with a factor of 3 and the placement driver, under all other faults. An operator drains nodes,
// moves replicas, changes the factor and the voter cap, and reshards; one node loses its disks for good.
func TestRandomPlacement(t *testing.T) {
	first := testenv.Seed(t)
	for round := range uint64(testenv.Sized(1, 40)) {
		o := options{seed: first + round, snapshotEntries: 400, tick: 20 * time.Millisecond, members: 7, factor: 3, driver: true}
		if o.seed%3 != 0 {
			o.splits = fourShards
		}
		runPlaced(t, o, unlessShort(16*time.Second, 10*time.Second))
	}
}

func runPlaced(t *testing.T, o options, length time.Duration) {
	t.Helper()
	t.Logf("seed %d", o.seed)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, o)
		defer c.close()
		w := newWorkload(t, c)
		if len(o.splits) == 0 {
			w.solo = math.MaxInt64
		}
		c.configure(func(p *system.PlacementRecord) { p.Window, p.DeadAfter, p.Auto, p.SplitLoad = 1, 3, true, 10 })
		c.net.setFaults(faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 5, loseAnswer: 5, slow: 60})
		w.start(3)
		chaos{transfers: 300 * time.Millisecond, campaigns: 2 * time.Second, cuts: 2 * time.Second, deaths: 4 * time.Second}.wreakMembers(w)
		w.wg.Go(func() { every(c.rnd, 2*time.Second, w.stop, func() { w.compact(c.rnd) }) })
		rnd := rand.New(rand.NewPCG(o.seed, 22))
		lost := c.nodes[rnd.IntN(len(c.nodes))]
		w.wg.Go(func() { every(rnd, 700*time.Millisecond, w.stop, func() { w.disturbPlacement(rnd) }) })
		voting := rand.New(rand.NewPCG(o.seed, 23))
		w.wg.Go(func() { every(voting, 1500*time.Millisecond, w.stop, func() { w.changeCap(voting) }) })
		time.Sleep(length / 3)
		if err := c.lose(lost); err != nil {
			t.Fatal(err)
		}
		time.Sleep(length - length/3)
		w.end()
		w.calm()
		w.wg.Wait()
		c.configure(func(p *system.PlacementRecord) { p.Auto, p.SystemVoters = false, 3 })
		c.awaitVoters(lost.id)
		c.awaitPlaced(lost.id)
		state, moves := c.records(), uint64(0)
		for _, h := range state.Shards {
			moves += h.Version
		}
		if state.Resharded() && len(o.splits) == 0 {
			w.solo = state.Order.Base
		}
		t.Logf("%d reshards committed, %d steps of moves on the last %d shards", state.Cluster.Epoch-1, moves, len(state.Shards))
		w.verify(w.settle())
	})
}

func (w *workload) changeCap(rnd *rand.Rand) {
	if p := w.c.any(rnd); p != nil && p.enter() {
		defer p.leave()
		_ = p.cluster.SetPlacement(p.ctx, func(s *system.PlacementRecord) { s.SystemVoters = []int{0, 3, 3, 5}[rnd.IntN(4)] })
	}
}

// disturbPlacement makes one request of an operator. Many are refused, and that must change nothing.
func (w *workload) disturbPlacement(rnd *rand.Rand) {
	p := w.c.any(rnd)
	if p == nil || !p.enter() {
		return
	}
	defer p.leave()
	ctx, cancel := context.WithTimeout(p.ctx, time.Second)
	defer cancel()
	state := p.cluster.State()
	ranges, node := state.Map.Ranges(), 1+rnd.Uint64N(uint64(len(state.Nodes)))
	r := ranges[rnd.IntN(len(ranges))]
	switch n := rnd.IntN(10); {
	case n < 4:
		storing := state.StoringNodes(r.Shard)
		_ = p.member.Placing.Move(ctx, r.Shard, storing[rnd.IntN(len(storing))], node, func() {})
	case n < 6:
		_ = p.member.Placing.Drain(ctx, node, !state.Nodes[node].Draining)
	case n < 7:
		_ = p.member.Placing.Set(ctx, func(s *system.PlacementRecord) { s.Factor = 3 + rnd.IntN(2) })
	case n < 9 && len(ranges) < 6:
		_ = p.member.Placing.Split(ctx, [][]byte{[]byte(splitKeys[rnd.IntN(len(splitKeys))])}, nil)
	default:
		_ = p.member.Placing.Merge(ctx, r.Keys.Start, nil)
	}
}

// awaitPlaced waits until every shard has three replicas, none on the lost node, and every other node
// stores exactly those that the records give it. It then pauses the driver.
func (c *cluster) awaitPlaced(lost uint64) {
	c.tb.Helper()
	for _, n := range c.all() {
		c.revive(n)
		c.eventually("the drain is cancelled", func() bool {
			p := c.leads(1)
			return p != nil && p.cluster.Drain(c.ctx, n.id, false) == nil
		})
	}
	placed := func() bool {
		p := c.leads(1)
		if p == nil || len(c.alive()) != len(c.nodes)-1 {
			return false
		}
		state := p.cluster.State()
		for id, h := range state.Shards {
			if h.Move.Running || h.Filling || len(h.Replicas) != 3 || state.ReplicaOf(id, lost) != 0 {
				return false
			}
		}
		return true
	}
	c.eventually("the driver repairs all shards", placed)
	c.configure(func(p *system.PlacementRecord) { p.Paused = true })
	c.eventually("the nodes store their replicas and no others", func() bool {
		return placed() && !slices.ContainsFunc(c.alive(), func(p *process) bool { return !p.storesItsReplicas() })
	})
}

func (p *process) storesItsReplicas() bool {
	state := p.cluster.State()
	stored, err := p.member.DataHost.Stored()
	for id := range state.Shards {
		if stored[id] != state.ReplicaOf(id, p.node.id) {
			return false
		}
	}
	return err == nil && len(stored) == len(p.shards()) && p.local.Layout().State.Cluster.Epoch == state.Cluster.Epoch
}
