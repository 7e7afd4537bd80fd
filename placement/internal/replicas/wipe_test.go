package replicas

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

const hostID = "00000000-0000-4000-8000-000000000001"

// newSet returns the replicas of a cluster's only node, on memory file systems. The test must drive the set itself.
func newSet(t *testing.T, state func() *system.State) *Set {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem(), FormatMajorVersion: pebble.FormatNewest})
	check(t, err)
	host, err := raft.OpenHost(raft.HostConfig{
		Dir: "/raft", Name: "test", NodeHostID: hostID, Address: "here",
		Resolve:      func(id string) (string, bool) { return "here", id == hostID },
		DeploymentID: 1, LogShards: 1, Tick: 10 * time.Millisecond, HeartbeatTicks: 1, ElectionTicks: 10,
		DB: db, Syncer: raft.NewSyncer(db), StateFS: vfs.NewMem(), TempDir: "tmp", RaftFS: raftvfs.NewMem(), Log: log,
	})
	check(t, err)
	s := New(Config{
		Host: host, State: func() (*system.State, <-chan struct{}) { return state(), nil },
		Self: 1, First: map[uint64]uint64{1: 1}, HostID: func(uint64) string { return hostID }, Log: log,
	})
	t.Cleanup(func() {
		s.Close()
		check(t, db.Close())
	})
	return s
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// With a replication factor, a node routes by a new map even if its own replicas of the new shards are incomplete. It must
// keep the retired shard until they are active, because recovery may have no other copy.
func TestRetiredShardOutlivesTheCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const source, target = 2, 3
		here := map[uint64]uint64{1: 1}
		state := &system.State{
			Cluster: system.ClusterRecord{Epoch: 1}, Placement: system.PlacementRecord{HadFactor: true},
			Map: shardmap.Map{{Shard: source}}, Shards: map[uint64]system.ShardRecord{source: {ID: source, Replicas: here}},
		}
		s := newSet(t, func() *system.State { return state })
		wipe := func() (kept bool) {
			t.Helper()
			_, err := s.reconcile()
			check(t, err)
			_, err = s.wipeDue(t.Context(), state, map[uint64]time.Time{})
			check(t, err)
			stored, err := s.c.Host.Stored()
			check(t, err)
			return stored[source] != 0
		}
		activate := func(id uint64) {
			t.Helper()
			check(t, s.Get(id).Replica().AwaitServing(t.Context()))
			check(t, s.Get(id).GiveDescriptor(t.Context(), shard.Descriptor{Owned: keys.NewSet(keys.Span{})}))
		}
		if !wipe() {
			t.Fatal("the source was not started")
		}
		activate(source)

		state = &system.State{
			Cluster: system.ClusterRecord{Epoch: 2}, Placement: state.Placement,
			Map: shardmap.Map{{Shard: target}}, Shards: map[uint64]system.ShardRecord{target: {ID: target, Replicas: here}},
			Retired: map[uint64]system.RetiredRecord{source: {ID: source, Successors: []uint64{target}, Replicas: here}},
		}
		if !wipe() {
			t.Fatal("the source was wiped before the target was active")
		}
		if s.Layout().Shards[source] != nil {
			t.Fatal("the node still routes to the source")
		}
		activate(target)
		if wipe() {
			t.Error("the source is kept although the target is active")
		}
	})
}
