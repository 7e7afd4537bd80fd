package sim

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/placement/reshard"
	"github.com/latchkey-db/latchkey/internal/placement/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/testenv"
	"github.com/latchkey-db/latchkey/system"
)

// startResharding starts the process's driver of reshards.
func (p *process) startResharding() {
	c := p.node.c
	p.resharding = reshard.Start(reshard.Config{
		Cluster: p.cluster, Replicas: p.local, Leaders: p.leaders(), Log: p.data.Log(),
		Election: p.election(), Timeout: c.options.timeout(), Spacing: c.options.spacing,
		FreeDisk: func() (uint64, error) { return math.MaxUint64 - c.usedDisk.Load(), nil },
		Stall: func(ctx context.Context, at string) {
			if hook := c.atStep.Load(); hook != nil {
				(*hook)(ctx, at)
			}
			c.stall(p.node.id, 0, at)
		},
	})
}

// splitKeys are where random reshards split: between the workload's directories, inside them, and among the
// keys of leases.
var splitKeys = []string{"a/2", "b", "b/3", "b/l", "c", "c/l12", "d", "d/1"}

// reshardOnce splits or merges at random, on any node.
func (w *workload) reshardOnce(rnd *rand.Rand) {
	p := w.c.any(rnd)
	if p == nil || !p.enter() {
		return
	}
	defer p.leave()
	ranges := p.cluster.State().Map.Ranges()
	var err error
	if len(ranges) > 1 && rnd.IntN(6) < len(ranges) {
		err = p.resharding.Merge(p.ctx, ranges[1+rnd.IntN(len(ranges)-1)].Keys.Start, nil)
	} else {
		var at [][]byte
		for _, i := range rnd.Perm(len(splitKeys))[:1+rnd.IntN(2)] {
			at = append(at, []byte(splitKeys[i]))
		}
		err = p.resharding.Split(p.ctx, at, nil)
	}
	expected := []error{
		nil, reshard.ErrAborted, reshard.ErrBusy, reshard.ErrMembers, shardmap.ErrIsSplit, shardmap.ErrNoSplit, raft.ErrTimeout, raft.ErrStopped,
		system.ErrReshardVersion, context.Canceled,
	}
	if !slices.ContainsFunc(expected, func(e error) bool { return errors.Is(err, e) }) {
		w.tb.Errorf("reshard at node %d: %v", p.node.id, err)
	}
	if errors.Is(err, reshard.ErrAborted) {
		w.tb.Log(err)
	}
}

// newestState returns the system state of the highest epoch that a running node has.
func (c *cluster) newestState() (newest *system.State) {
	for _, p := range c.alive() {
		if s := p.cluster.State(); newest == nil || s.Cluster.Epoch > newest.Cluster.Epoch {
			newest = s
		}
	}
	return newest
}

// checkOwners fails the test if a position could have two serving shards: a target is active although its
// reshard is not committed, or the source of a committed one was thawed.
func (c *cluster) checkOwners() {
	for _, p := range c.alive() {
		state := p.cluster.State()
		for id, d := range p.local.Running() {
			stage := d.Stage()
			if state.Aborted(id) && d.Shape().HasShape() {
				c.tb.Errorf("node %d: shard %d is active, and its reshard was aborted", p.node.id, id)
			}
			gone, retired := state.Retired[id]
			if retired && stage.GetReshard() > id && stage.GetReshard() <= gone.Successors[0] && !state.Aborted(stage.GetReshard()) && !d.Frozen() {
				c.tb.Errorf("node %d: shard %d serves after reshard %d has replaced it", p.node.id, id, stage.GetReshard())
			}
		}
	}
}

// awaitTidy waits until no reshard runs, and every node runs and stores exactly the shards of the map.
func (c *cluster) awaitTidy() {
	c.tb.Helper()
	c.eventually("all nodes have exactly the shards of the map", func() bool {
		epoch := c.newestState().Cluster.Epoch
		return !slices.ContainsFunc(c.alive(), func(p *process) bool {
			stored, err := p.data.Stored()
			for _, d := range p.shards() {
				if d.Frozen() {
					return true
				}
			}
			return err != nil || p.cluster.State().Reshard.Running || p.local.Layout().State.Cluster.Epoch != epoch ||
				len(stored) != len(p.shards()) || len(p.local.Running()) != len(p.shards())
		})
	})
}

// runResharded is run with random reshards. It returns how many were committed.
func runResharded(t *testing.T, o options, f faults, ch chaos, length time.Duration) (committed uint64) {
	t.Helper()
	t.Logf("seed %d, splits %q", o.seed, o.splits)
	// The workload's leases last up to three seconds, and a new shard restarts their clock.
	o.reshards, o.spacing = true, 1500*time.Millisecond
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
		if round%4 == 1 || round%4 == 2 {
			o.splits = fourShards
		}
		if round%2 == 1 {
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
