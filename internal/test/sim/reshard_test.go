package sim

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/control"
	"github.com/latchkey-db/latchkey/system"
)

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
		err = p.member.Resharding.Merge(p.ctx, ranges[1+rnd.IntN(len(ranges)-1)].Keys.Start, nil)
	} else {
		var at [][]byte
		for _, i := range rnd.Perm(len(splitKeys))[:1+rnd.IntN(2)] {
			at = append(at, []byte(splitKeys[i]))
		}
		err = p.member.Resharding.Split(p.ctx, at, nil)
	}
	expected := []error{
		nil, control.ErrAborted, control.ErrBusy, control.ErrMembers, control.ErrLearner, shardmap.ErrIsSplit, shardmap.ErrNoSplit, raft.ErrTimeout, raft.ErrStopped,
		context.Canceled,
	}
	if !slices.ContainsFunc(expected, func(e error) bool { return errors.Is(err, e) }) {
		w.tb.Errorf("reshard at node %d: %v", p.node.id, err)
	}
	if errors.Is(err, control.ErrAborted) {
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

// awaitTidy waits until no reshard runs, and every node runs and stores exactly the shards of the map.
func (c *cluster) awaitTidy() {
	c.tb.Helper()
	c.eventually("all nodes have exactly the shards of the map", func() bool {
		epoch := c.newestState().Cluster.Epoch
		return !slices.ContainsFunc(c.alive(), func(p *process) bool {
			stored, err := p.member.DataHost.Stored()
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
