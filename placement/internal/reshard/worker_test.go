package reshard

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
)

// startSource starts a shard with one replica that owns all keys, on memory file systems.
func startSource(t *testing.T) *shard.Data {
	t.Helper()
	const hostID = "00000000-0000-4000-8000-000000000001"
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem(), FormatMajorVersion: pebble.FormatNewest})
	check(t, err)
	host, err := raft.OpenHost(raft.HostConfig{
		Dir: "/raft", Name: "test", NodeHostID: hostID, Address: "here",
		Resolve:      func(id string) (string, bool) { return "here", id == hostID },
		DeploymentID: 1, LogShards: 1, Tick: 10 * time.Millisecond, HeartbeatTicks: 1, ElectionTicks: 10,
		DB: db, Syncer: raft.NewSyncer(db), StateFS: vfs.NewMem(), TempDir: "tmp", RaftFS: raftvfs.NewMem(),
		Log: slog.New(slog.DiscardHandler),
	})
	check(t, err)
	d, err := shard.Start(host, shard.DataConfig{ShardID: 2, ReplicaID: 1, Members: map[uint64]string{1: hostID}})
	check(t, err)
	t.Cleanup(func() {
		host.Close()
		d.Close()
		check(t, db.Close())
	})
	check(t, d.Replica().AwaitServing(t.Context()))
	check(t, d.GiveDescriptor(t.Context(), shard.Descriptor{Owned: keys.NewSet(keys.Span{})}))
	return d
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// An aborted reshard's late Freeze will be undone. A worker that relied on it would lose the writes after the Thaw.
func TestWorkerNeedsItsOwnFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := startSource(t)
		const earlier, own = 3, 5
		w := &worker{id: own}
		for _, step := range []struct {
			kind          shard.Kind
			reshard       uint64
			frozen, froze bool
		}{
			{shard.KindFreeze, earlier, true, false},
			{shard.KindThaw, earlier, false, false},
			{shard.KindFreeze, own, true, true},
		} {
			_, err := shard.WriteOne(t.Context(), d, nil, step.kind, &reshardcmd.Step{Reshard: step.reshard})
			check(t, err)
			if frozen, froze := d.Frozen(), w.froze(d); frozen != step.frozen || froze != step.froze {
				t.Errorf("%+v: frozen %t, by this worker %t", step, frozen, froze)
			}
		}
	})
}
