//go:build integration

package sim

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// Replicas are moved, added, dropped and resharded by requests that are planned from any node's stale state,
// while nodes crash and links break. The monitor checks each group's members. In the end each node must store
// exactly the replicas of the records, and these must have every acknowledged write.
func TestRandomMoves(t *testing.T) {
	first := testenv.Seed(t)
	for round := range uint64(testenv.Sized(1, 20)) {
		o := options{
			seed: first + round, splits: []string{"b"}, snapshotEntries: 100, tick: 50 * time.Millisecond,
			members: 5, factor: 3,
		}
		t.Logf("seed %d", o.seed)
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, o)
			defer c.close()
			w := newWorkload(t, c)
			c.net.setFaults(faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 5, loseAnswer: 5, slow: 60})
			chaos{transfers: time.Second, campaigns: 5 * time.Second, cuts: 5 * time.Second, deaths: 4 * time.Second}.wreakMembers(w)
			var written []string
			moves := 0
			writes, places, reshards := rand.New(rand.NewPCG(o.seed, 30)), rand.New(rand.NewPCG(o.seed, 31)), rand.New(rand.NewPCG(o.seed, 32))
			w.wg.Go(func() { every(writes, 100*time.Millisecond, w.stop, func() { written = c.writeOnce(writes, written) }) })
			w.wg.Go(func() { every(places, 300*time.Millisecond, w.stop, func() { moves += c.placeOnce(places) }) })
			w.wg.Go(func() { every(reshards, 5*time.Second, w.stop, func() { c.splitOnce(reshards) }) })
			time.Sleep(unlessShort(time.Minute, 20*time.Second))
			w.end()
			w.calm()
			w.wg.Wait()
			c.eventually("the nodes store exactly the replicas of the records", c.storesTheRecords)
			state := c.records()
			for id := range state.Shards {
				c.heldBy(id, state.StoringNodes(id)...)
				c.awaitWritten(state, id, written)
			}
			t.Logf("%d writes, %d changes of the placement, %d shards", len(written), moves, len(state.Shards))
		})
	}
}

// writeOnce puts a new key at its shard's leader, and appends it to written if that is acknowledged.
func (c *cluster) writeOnce(rnd *rand.Rand, written []string) []string {
	key := fmt.Sprintf("%c/%x", 'a'+rnd.IntN(4), rnd.Uint64())
	p := c.any(rnd)
	if p == nil {
		return written
	}
	id := p.cluster.State().Map.Owner(keys.Position([]byte(key)))
	if p = c.leads(id); p == nil || !p.enter() {
		return written
	}
	defer p.leave()
	ctx, cancel := context.WithTimeout(p.ctx, time.Second)
	defer cancel()
	if d := p.local.Get(id); d != nil && d.Descriptor().HasDescriptor() {
		if _, err := shard.WriteOne(ctx, d, nil, shard.KindPut, &pb.PutRequest{Key: []byte(key)}); err == nil && !p.dead.Load() {
			return append(written, key)
		}
	}
	return written
}

// placeOnce requests a random change of the placement, and returns 1 if it was accepted.
func (c *cluster) placeOnce(rnd *rand.Rand) int {
	p := c.any(rnd)
	if p == nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(p.ctx, time.Second)
	defer cancel()
	state := p.cluster.State()
	ids := slices.Sorted(maps.Keys(state.Shards))
	h, nodes := state.Shards[ids[rnd.IntN(len(ids))]], len(state.Nodes)
	var err error
	switch n := rnd.IntN(40); {
	case n == 0:
		factor := []int{0, 1, 2, 3, 3, 3}[rnd.IntN(6)]
		err = p.cluster.SetPlacement(ctx, func(p *system.PlacementRecord) { p.Factor = factor })
	case n < 6:
		err = p.cluster.CancelMove(ctx, h.ID, h.Version)
	default:
		err = p.cluster.MoveReplica(ctx, h.ID, h.Version, uint64(rnd.IntN(nodes+1)), uint64(rnd.IntN(nodes+1)))
	}
	if err != nil {
		return 0
	}
	return 1
}

// splitOnce asks any node for a split, which it may refuse or abort.
func (c *cluster) splitOnce(rnd *rand.Rand) {
	if p := c.any(rnd); p != nil && p.enter() {
		defer p.leave()
		_, _ = p.splitting(fmt.Sprintf("%c/%x", 'a'+rnd.IntN(4), rnd.IntN(16))).wait()
	}
}

// storesTheRecords reports whether all nodes run, nothing moves, and each node stores and serves from exactly its
// replicas of the latest records.
func (c *cluster) storesTheRecords() bool {
	time.Sleep(200 * time.Millisecond)
	state := c.records()
	return !state.Reshard.Running && !slices.ContainsFunc(c.all(), func(n *node) bool {
		p := n.running()
		if p == nil {
			return true
		}
		want := make(map[uint64]uint64)
		for id, h := range state.Shards {
			if h.Move.Running {
				return true
			}
			if replica := state.ReplicaOf(id, n.id); replica != 0 {
				want[id] = replica
			}
		}
		stored, err := p.member.DataHost.Stored()
		return err != nil || !maps.Equal(stored, want) || len(p.shards()) != len(want)
	})
}

// awaitWritten waits until each replica of a shard has those of some keys that the shard owns.
func (c *cluster) awaitWritten(state *system.State, id uint64, written []string) {
	c.tb.Helper()
	for _, node := range state.StoringNodes(id) {
		c.eventually(fmt.Sprintf("node %d has the writes to shard %d", node, id), func() bool {
			v := c.at(node).shards()[id].Store().View()
			defer v.Close()
			return !slices.ContainsFunc(written, func(key string) bool {
				if state.Map.Owner(keys.Position([]byte(key))) != id {
					return false
				}
				resp, err := v.Range(c.ctx, &pb.RangeRequest{Key: []byte(key)})
				return err != nil || len(resp.Kvs) == 0
			})
		})
	}
}
