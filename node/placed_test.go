//go:build integration

package node

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/backup/recovery"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/system"
)

// startPaused starts all nodes and keeps the placement driver from moving anything.
func (c *cluster) startPaused() {
	c.t.Helper()
	c.start(c.machines...)
	c.setPlacement(func(p *system.PlacementRecord) { p.Paused = true })
}

func (c *cluster) setPlacement(edit func(*system.PlacementRecord)) {
	c.t.Helper()
	until(c.t, "a change of the settings", func() bool { return c.service().SetPlacement(c.t.Context(), edit) == nil })
}

// moveShard moves a replica between the nodes of two machines.
func (c *cluster) moveShard(shardID, from, to uint64) {
	c.t.Helper()
	until(c.t, "a move", func() bool {
		s := c.service()
		h := s.State().Shards[shardID]
		if s.State().ReplicaOf(shardID, from) == 0 {
			return true
		}
		if !h.Move.Running {
			_ = s.MoveReplica(c.t.Context(), shardID, h.Version, from, to) // the record tells
		}
		return false
	})
}

// write puts a key through the first node that runs.
func (c *cluster) write(key, value string, lease int64) {
	c.t.Helper()
	until(c.t, "a write", func() bool {
		_, err := direct.To(c.first().router).Put(c.t.Context(), &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: lease})
		return err == nil
	})
}

// Six nodes form two copysets, announce their zones, and balance the leaders within each copyset.
func TestCopysetsOfANewCluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 6, "--replication-factor=3", "--initial-splits=b,c,d")
	for i, m := range c.machines {
		m.flags = append(m.flags, fmt.Sprint("--zone=z", i%3))
	}
	c.startPaused()
	for i, m := range c.machines {
		want := []uint64{shardmap.FirstDataShard + uint64(i/3), shardmap.FirstDataShard + 2 + uint64(i/3)}
		until(t, fmt.Sprint(m.name, " to serve the shards ", want), func() bool {
			return slices.Equal(slices.Sorted(maps.Keys(m.node.replicas.Serving())), want)
		})
		until(t, "the zone", func() bool { return c.service().State().Nodes[m.idOf()].Zone == fmt.Sprint("z", i%3) })
	}
	until(t, "one data leader per node at most, and none on the oracle's", func() bool {
		all := 0
		for _, m := range c.machines {
			led := 0
			for _, r := range m.node.replicas.Groups() {
				if r.Serving() != 0 {
					led++
				}
			}
			if all += led; led > 1 || led == 1 && m.node.cluster.IsOracle() {
				return false
			}
		}
		return all == 4
	})
}

// The removal of a member is refused if its replicas could not move, and completes once they have.
func TestRemoveMemberUnderAFactor(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "--replication-factor=3")
	c.startPaused()
	old := c.machines[2]
	gone := old.idOf()
	if err := c.service().RemoveMember(t.Context(), gone); !errors.Is(err, system.ErrTooFewNodes) {
		t.Fatalf("the removal of one of three nodes: %v", err)
	}
	c.write("a", "1", 0)
	c.grow("n3")
	added := c.machines[3]
	if running := added.node.replicas.Running(); len(running) != 0 {
		t.Fatalf("the new node runs %v", running)
	}
	if err := c.service().RemoveMember(t.Context(), gone); !errors.Is(err, system.ErrCannotDrain) {
		t.Fatalf("a removal while placement is paused: %v", err)
	}
	c.moveShard(shardmap.FirstDataShard, gone, added.idOf())
	c.remove(old, gone)
	c.holds("a", "1")
}

// A learner keeps the data replicas that it had before the factor was set, and serves reads from them.
func TestCorruptLearnerIsNamedUnderAFactor(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "--corrupt-check-time=100ms")
	c.startPaused()
	learner, id := c.add("learner", true)
	c.start(learner)
	c.write("a", "right-a", 0)
	c.level()
	c.setPlacement(func(p *system.PlacementRecord) { p.Factor = 3 })
	c.stop(learner)
	learner.falsify(t, "right-a", "wrong-a")
	c.start(learner)
	until(t, "the alarm", func() bool { return slices.Equal(c.machines[0].corrupt(), []uint64{id}) })
}

func TestRecoverWithAReplicationFactor(t *testing.T) {
	t.Parallel()
	const left, right = shardmap.FirstDataShard, shardmap.FirstDataShard + 1
	c := newCluster(t, 6, "--replication-factor=3", "--initial-splits=m")
	c.startPaused()
	m := c.machines
	lease := int64(1)
	for c.service().State().Map.Owner(keys.LeasePosition(lease)) != right {
		lease++
	}
	until(t, "a lease", func() bool {
		_, _ = m[3].node.router.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: lease, TTL: 600}) // the put tells
		_, err := direct.To(m[0].node.router).Put(t.Context(), &pb.PutRequest{Key: []byte("b"), Lease: lease})
		return err == nil
	})
	c.write("a", "old", 0)
	c.write("x", "old", 0)
	(&cluster{t: t, machines: m[:3]}).holds("a", "old")

	// The third node's replica is replaced while the node is down.
	stale := m[2].idOf()
	c.stop(m[2])
	c.moveShard(left, stale, m[3].idOf())
	c.write("a", "new", 0)
	(&cluster{t: t, machines: []*machine{m[0], m[1], m[3]}}).holds("a", "new")
	(&cluster{t: t, machines: m[3:]}).holds("x", "old")
	newest, err := m[0].node.cluster.Newest(t.Context())
	check(t, err)

	check(t, m[4].node.cluster.Sync(t.Context()))
	c.stop(m[4])
	r, file := recovered(t, m[2], m[4])
	if kvs, _ := contents(t, file); string(kvs["a"].GetValue()) != "old" || r.Shards[1].Seen != 0 {
		t.Errorf("from a replaced replica: keys %v, shards %+v", kvs, r.Shards)
	}

	// The fifth node gets a replica that never receives its snapshot.
	c.start(m[2], m[4])
	c.stop(m[0], m[1])
	until(t, "an empty replica", func() bool {
		s := m[4].node.cluster
		_ = s.MoveReplica(t.Context(), left, s.State().Shards[left].Version, 0, s.MemberID())
		return m[4].node.replicas.Get(left) != nil
	})
	c.stop(m...)

	r, file = recovered(t, m[0], m[3], m[4])
	kvs, leases := contents(t, file)
	if len(kvs) != 3 || string(kvs["a"].GetValue()) != "new" || leases[lease] != 600 {
		t.Errorf("keys %v, leases %v", kvs, leases)
	}
	if !r.Shards[1].Complete() || !r.Shards[2].Complete() {
		t.Errorf("shards %+v, want majorities of the data shards", r.Shards)
	}

	for _, only := range []*machine{m[4], m[0]} {
		if _, err := recovery.Recover(t.Context(), directories(only), recovery.Options{}); !errors.Is(err, recovery.ErrNotCovered) || !strings.Contains(err.Error(), `"n3"`) {
			t.Errorf("%s alone: %v", only.name, err)
		}
		check(t, only.state.RemoveAll("/work"))
	}

	r, dropped := recoveredBy(t, recovery.Options{DropMissing: true}, m[0], m[1])
	kvs, leases = contents(t, dropped)
	if len(kvs) != 2 || kvs["b"].GetLease() != lease || !maps.Equal(leases, map[int64]int64{lease: recovery.LostTTL}) {
		t.Errorf("without the second shard: keys %v, leases %v", kvs, leases)
	}
	if len(r.Lost) != 1 || r.Lost[0].ID != right || string(r.Lost[0].Keys.Start) != "m" || r.Revision < newest.Newest {
		t.Errorf("without the second shard: lost %+v, revision %d of %d", r.Lost, r.Revision, newest.Newest)
	}
	restoreWithAFactor(t, file)
}

// The surviving system logs end while a replica is joining, but the shard's log shows it as a voter. If it
// cannot be read, it must not count for the majority that shows that no write is missing.
func TestRecoverDoesNotCountAnUnreadableReplica(t *testing.T) {
	t.Parallel()
	const id = shardmap.FirstDataShard
	c := newCluster(t, 3, "--replication-factor=2")
	c.startPaused()
	c.write("a", "1", 0)
	kept, added := c.machines[0], c.machines[2]
	from, to := c.machines[1].idOf(), added.idOf()
	rewindAdded := added.markSystem(t)
	c.stop(added)
	var joining uint64
	until(t, "a joining replica", func() bool {
		s := kept.node.cluster
		_ = s.MoveReplica(t.Context(), id, s.State().Shards[id].Version, from, to) // the record tells
		joining = s.State().Shards[id].Joining
		return joining != 0
	})
	rewindKept := kept.markSystem(t)
	c.start(added)
	c.moveShard(id, from, to)
	c.write("a", "2", 0)
	(&cluster{t: t, machines: []*machine{kept, added}}).holds("a", "2")
	c.stop(c.machines...)
	rewindKept()
	rewindAdded()
	added.dropState(t, raft.Prefix(id, joining))

	if r, _ := recovered(t, kept, added); r.Shards[1].Seen != 1 || r.Shards[1].Complete() {
		t.Errorf("shard %+v, want 1 of 2 replicas", r.Shards[1])
	}
}

// restoreWithAFactor restores a backup with the key a. Each node starts with every shard, whatever the factor.
func restoreWithAFactor(t *testing.T, file []byte) {
	t.Helper()
	c := newCluster(t, 3, "--replication-factor=2", "--initial-splits=g")
	for _, m := range c.machines {
		m.state = vfs.NewMem()
		check(t, Restore(parsed(t, m.flags...), m.state, copyOf(file), datadir.Restore{Bump: recovery.Bump, MarkCompacted: true}))
	}
	c.start(c.machines...)
	until(t, "the restored key", func() bool {
		resp, err := c.machines[0].node.router.Range(t.Context(), &pb.RangeRequest{Key: []byte("a")})
		return err == nil && len(resp.Kvs) == 1 && string(resp.Kvs[0].Value) == "new"
	})
	if state := c.service().State(); state.Placement.Factor != 2 || state.Shards[shardmap.FirstDataShard].Born != nil {
		t.Errorf("the restored cluster: %+v, %+v", state.Placement, state.Shards)
	}
}

func TestDefragmentNeedsNoRoomForRemoteShards(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, "--replication-factor=1")
	c.startPaused()
	c.write("a", "1", 0)
	for _, m := range c.machines {
		until(t, "the shard's size", func() bool { retained, _ := m.node.router.Sizes(); return retained > 0 })
		check(t, m.node.storage.db.Flush())
		holds := len(m.node.replicas.Serving()) > 0
		if stored, rewritten := m.node.storage.gate.stored(), m.node.storage.defragmentSize(m.node.router); stored == 0 || holds != (rewritten > 0) {
			t.Errorf("%s (holds the shard: %t) would rewrite %d of %d bytes", m.name, holds, rewritten, stored)
		}
	}
}
