package datadir

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A migration is killed at any point, with or without a power cut. The next start completes it.
func TestMigrationInterruptedAnywhere(t *testing.T) {
	start := func(disk vfs.FS) error {
		d, err := Open(Config{FS: disk, Path: "data", Migrate: func(id *Identity, from, to string) error {
			id.PeerSecret = "secret"
			return vfs.Copy(disk, disk.PathJoin(from, "old"), disk.PathJoin(to, "converted"))
		}})
		if err != nil {
			return err
		}
		return d.Close()
	}
	for n, killed := 0, true; killed; n++ {
		disk := vfs.NewCrashableMem()
		err := errors.Join(disk.MkdirAll("data/raft", 0o700), disk.MkdirAll("data/state", 0o700),
			write(disk, "data/node.json", `{"format":1,"node_id":"7","instance":"i","whole":true}`),
			write(disk, "data/raft/INSTANCE", "i"), write(disk, "data/state/INSTANCE", "i"), write(disk, "data/raft/old", "entries"),
			syncTree(disk, "/"))
		if err != nil {
			t.Fatal(err)
		}
		killed = start(killedAfter(disk, n)) != nil
		for _, left := range []*vfs.MemFS{disk.CrashClone(vfs.CrashCloneCfg{}), disk} {
			if err := start(left); err != nil {
				t.Fatalf("killed at operation %d: %v", n, err)
			}
			d, err := OpenStopped(left.CrashClone(vfs.CrashCloneCfg{}), "data")
			if err != nil {
				t.Fatalf("killed at operation %d: %v", n, err)
			}
			log, err := d.readFile("data/raft/converted")
			if string(log) != "entries" || d.id.NodeID != 7 || d.id.PeerSecret != "secret" || d.id.Format != 4 {
				t.Fatalf("killed at operation %d: log %q (%v), identity %+v", n, log, err, d.id)
			}
		}
	}
}
