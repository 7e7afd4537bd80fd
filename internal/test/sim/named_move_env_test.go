package sim

import (
	"maps"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// copysets runs a test on a cluster with a replication factor of 3 and two shards. With six nodes, shard A
// is on the nodes 1 to 3 and shard B on 4 to 6. With four nodes, shard A is on 1 to 3 and B on 4, 1 and 2.
func copysets(t *testing.T, size int, fn func(c *cluster)) {
	t.Helper()
	untilShown(t, options{
		seed: testenv.Seed(t), splits: []string{"b"}, snapshotEntries: never, tick: 50 * time.Millisecond,
		members: size, factor: 3,
	}, fn)
}

// records returns the latest system state.
func (c *cluster) records() (state *system.State) {
	c.tb.Helper()
	c.eventually("the system shard confirms its state", func() bool {
		p := c.leads(1)
		if p != nil && p.cluster.Sync(c.ctx) == nil {
			state = p.cluster.State()
		}
		return state != nil
	})
	return state
}

// startMove records a move.
func (c *cluster) startMove(id, from, to uint64) {
	c.tb.Helper()
	version := c.records().Shards[id].Version
	if err := c.leader(c.ctx, 1).cluster.MoveReplica(c.ctx, id, version, from, to); err != nil {
		c.tb.Fatal(err)
	}
}

// awaitRecord waits for a condition on a shard's record.
func (c *cluster) awaitRecord(id uint64, what string, ok func(system.ShardRecord) bool) {
	c.tb.Helper()
	c.eventually(what, func() bool {
		p := c.leads(1)
		return p != nil && ok(p.cluster.State().Shards[id])
	})
}

func (c *cluster) awaitMove(id uint64) {
	c.tb.Helper()
	c.awaitRecord(id, "the move ends", func(h system.ShardRecord) bool { return !h.Move.Running })
}

func (c *cluster) moveReplica(id, from, to uint64) {
	c.tb.Helper()
	c.startMove(id, from, to)
	c.awaitMove(id)
}

// heldBy checks that a shard's record and its Raft group have exactly these nodes, all as voters.
func (c *cluster) heldBy(id uint64, want ...uint64) {
	c.tb.Helper()
	state := c.records()
	if got := state.StoringNodes(id); !slices.Equal(got, want) {
		c.tb.Fatalf("holders of shard %d: %v, want %v", id, got, want)
	}
	c.eventually("the group has the members of the record", func() bool {
		m, err := c.leader(c.ctx, id).replica(id).Members(c.ctx)
		return err == nil && len(m.NonVoting) == 0 && slices.Equal(slices.Sorted(maps.Keys(m.Voters)), slices.Sorted(maps.Keys(state.Shard(id).Replicas)))
	})
}

// putAtLeader writes a key without a router.
func (c *cluster) putAtLeader(id uint64, key string) {
	c.tb.Helper()
	c.eventually("the shard takes a write", func() bool { return c.command(id, shard.KindPut, &pb.PutRequest{Key: []byte(key)}) == nil })
}

// awaitKeys waits until a node serves a shard from its own replica, which has n keys.
func (c *cluster) awaitKeys(node, id uint64, n int) {
	c.tb.Helper()
	c.eventually("the node serves from its replica", func() bool {
		d := c.at(node).shards()[id]
		if d == nil {
			return false
		}
		v := d.Store().View()
		defer v.Close()
		return v.Len() == n
	})
}

// storedReplica returns the ID of the replica of a shard that a node has on disk, or 0.
func (c *cluster) storedReplica(node, id uint64) uint64 {
	c.tb.Helper()
	stored, err := c.at(node).member.DataHost.Stored()
	if err != nil {
		c.tb.Fatal(err)
	}
	return stored[id]
}

func (c *cluster) awaitWiped(node, id uint64) {
	c.tb.Helper()
	c.eventually("the replica is wiped", func() bool { return c.storedReplica(node, id) == 0 })
}

func (c *cluster) cutPower(node uint64) {
	c.tb.Helper()
	if err := c.nodes[node-1].die(true, c.rnd); err != nil {
		c.tb.Fatal(err)
	}
}
