package datadir

import (
	"errors"
	"io"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// killedAfter returns a file system that fails from its n-th operation on, as if the process had
// been killed there. Earlier writes stay in the page cache.
func killedAfter(disk vfs.FS, n int) vfs.FS {
	return errorfs.Wrap(disk, errorfs.InjectorFunc(func(errorfs.Op) error {
		if n--; n < 0 {
			return errorfs.ErrInjected
		}
		return nil
	}))
}

// A first start is killed at any point, the second one serves, and then the power fails. The
// third start must find the node of the second.
func TestKillRestartPowerCut(t *testing.T) {
	for _, kind := range []string{"new", "joining", "restored"} {
		t.Run(kind, func(t *testing.T) {
			start := func(disk vfs.FS) (Identity, error) {
				c := Config{FS: disk, Path: "/var/lib/node", New: Identity{NodeID: 1}}
				if kind == "joining" {
					c.Join = func(string) (Identity, error) { return Identity{NodeID: 2}, nil }
				}
				d, err := Open(c)
				if err != nil {
					return Identity{}, err
				}
				err = errors.Join(d.Finish(), d.Close())
				return d.Identity(), err
			}
			for n, killed := 0, true; killed; n++ {
				disk := vfs.NewCrashableMem()
				if kind == "restored" {
					identity := func([]byte) Identity { return Identity{NodeID: 1, Restore: &Restore{}} }
					if err := Make(disk, "/var/lib/node", func(io.Writer) error { return nil }, identity); err != nil {
						t.Fatal(err)
					}
				}
				_, err := start(killedAfter(disk, n))
				killed = err != nil
				served, err := start(disk)
				if err != nil {
					t.Fatalf("killed at operation %d: %v", n, err)
				}
				d := &Dir{fs: disk.CrashClone(vfs.CrashCloneCfg{}), path: "/var/lib/node"}
				if err := d.checkStopped(); err != nil || d.id.DataDirID != served.DataDirID {
					t.Fatalf("killed at operation %d: the node that served is gone: %v", n, err)
				}
			}
		})
	}
}
