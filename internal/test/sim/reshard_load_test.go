//go:build integration

package sim

import (
	"context"
	"math"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/placement/control"
)

// checkOwners fails the test if a position could have two serving shards: a target is active although its
// reshard is not committed, or the source of a committed one was thawed.
func (c *cluster) checkOwners() {
	for _, p := range c.alive() {
		state := p.cluster.State()
		for id, d := range p.local.Running() {
			stage := d.Stage()
			if state.Aborted(id) && d.Descriptor().HasDescriptor() {
				c.tb.Errorf("node %d: shard %d is active, and its reshard was aborted", p.node.id, id)
			}
			gone, retired := state.Retired[id]
			if retired && stage.GetReshard() > id && stage.GetReshard() <= gone.Successors[0] && !state.Aborted(stage.GetReshard()) && !d.Frozen() {
				c.tb.Errorf("node %d: shard %d serves after reshard %d has replaced it", p.node.id, id, stage.GetReshard())
			}
		}
	}
}

// runResharded is run with random reshards. It returns how many were committed.
func runResharded(t *testing.T, o options, f faults, ch chaos, length time.Duration) (committed uint64) {
	t.Helper()
	t.Logf("seed %d, splits %q", o.seed, o.splits)
	// The workload's leases last up to three seconds, and a new shard restarts their clock.
	o.spacing = 1500 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, o)
		defer c.close()
		w := newWorkload(t, c)
		c.net.setFaults(f)
		w.start(6)
		ch.wreak(w)
		w.wg.Go(func() { every(c.rnd, 2*time.Second, w.stop, func() { w.compact(c.rnd) }) })
		w.wg.Go(func() { every(rand.New(rand.NewPCG(o.seed, 20)), 20*time.Millisecond, w.stop, c.checkOwners) })
		// Two operators, so that requests also compete.
		for i := range uint64(2) {
			rnd := rand.New(rand.NewPCG(o.seed, 21+i))
			w.wg.Go(func() { every(rnd, 300*time.Millisecond, w.stop, func() { w.reshardOnce(rnd) }) })
		}
		time.Sleep(length)
		w.end()
		w.wg.Wait()
		w.calm()
		c.awaitTidy()
		state := c.newestState()
		if len(o.splits) == 0 {
			if w.solo = math.MaxInt64; state.Order.Begun {
				w.solo = state.Order.Base
			}
		}
		w.verify(w.settle())
		committed = state.Cluster.Epoch - 1
		t.Logf("%d reshards committed, %d shards created", committed, state.Cluster.NextShard)
	})
	return committed
}

// Shards split and merge among all other faults, from one shard and from four.
func TestRandomReshards(t *testing.T) {
	first, committed := testenv.Seed(t), uint64(0)
	length := unlessShort(8*time.Second, 4*time.Second)
	for round := range uint64(testenv.Sized(2, 40)) {
		o := options{seed: first + round, snapshotEntries: 400}
		f := faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 5, loseAnswer: 5, slow: 60}
		ch := chaos{transfers: 60 * time.Millisecond, campaigns: 500 * time.Millisecond, cuts: time.Second, deaths: 3 * time.Second}
		if o.seed%4 >= 2 {
			o.splits = fourShards
		}
		if o.seed%2 == 0 {
			// See TestRandomStalls for why stalls exclude snapshots.
			o.snapshotEntries, ch.speeds, ch.stalls = never, 300*time.Millisecond, 5
			ch.transfers, ch.cuts = 200*time.Millisecond, 2*time.Second
		}
		committed += runResharded(t, o, f, ch, length)
	}
	if committed == 0 {
		t.Error("no reshard was committed")
	}
}

// Shards split and merge while members join, are promoted, lose their disks and are removed.
func TestRandomReshardsAndMembers(t *testing.T) {
	first := testenv.Seed(t)
	for round := range uint64(testenv.Sized(1, 20)) {
		o := options{seed: first + round, splits: fourShards, snapshotEntries: 400, tick: 20 * time.Millisecond, members: 1 + int((first+round)%3)}
		o.spacing = 1500 * time.Millisecond
		runMembers(t, o, faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 5, loseAnswer: 5, slow: 60},
			chaos{transfers: 300 * time.Millisecond, campaigns: 2 * time.Second, cuts: 2 * time.Second, deaths: 3 * time.Second}, 3, 8*time.Second)
	}
}

// The worker loses power at each step, under load. The others finish or undo its reshard without it.
func TestWorkerDiesAtEachStep(t *testing.T) {
	for i, step := range []string{"started", "copied keys", "caught up", "frozen", "sealed", "committed"} {
		t.Run(step, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, options{seed: testenv.Seed(t) + uint64(i), splits: fourShards, snapshotEntries: 400})
				defer c.close()
				w := newWorkload(t, c)
				w.start(2)
				time.Sleep(100 * time.Millisecond)
				reached := make(chan struct{})
				c.atStep.Store(new(func(ctx context.Context, at string) {
					if at == step {
						close(reached)
						<-ctx.Done()
					}
				}))
				c.node(3).merging("c")
				<-reached
				if err := c.nodes[2].die(true, c.rnd); err != nil {
					t.Fatal(err)
				}
				time.Sleep(500 * time.Millisecond)
				w.end()
				c.awaitTidy()
				if got := c.newestState().Resharded(); got != (step == "committed") {
					t.Errorf("resharded: %v", got)
				}
				if err := c.nodes[2].restart(c.ctx); err != nil {
					t.Fatal(err)
				}
				c.awaitTidy()
				w.verify(w.settle())
			})
		})
	}
}

// Writes that outpace the copy are throttled until it catches up.
func TestWritesAreThrottledForTheCopy(t *testing.T) {
	resharding(t, func(c *cluster) {
		p := c.node(1)
		c.setStall(func(_, shardID uint64, at string) time.Duration {
			if shardID >= firstTarget && at == "propose" {
				return 50 * time.Millisecond
			}
			return 0
		})
		var done, throttled atomic.Bool
		writer := meanwhile(func() (n int, err error) {
			for ; !done.Load(); n++ {
				p.put(c.tb, "b/x", strings.Repeat("v", 32<<10))
				time.Sleep(20 * time.Millisecond)
			}
			return n, nil
		})
		time.Sleep(200 * time.Millisecond)
		err := p.member.Resharding.Split(c.ctx, [][]byte{[]byte("b/m")}, func(p control.Progress) {
			throttled.CompareAndSwap(false, p.Throttled)
		})
		done.Store(true)
		must(c.tb, writer)
		if err != nil || !throttled.Load() {
			c.tb.Errorf("error %v, throttled %v", err, throttled.Load())
		}
	})
}
