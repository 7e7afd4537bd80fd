package datadir

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// startAndStop runs a node on a disk.
func startAndStop(t *testing.T, fsys vfs.FS) (repairs *Repairs, id Identity) {
	t.Helper()
	d, err := Open(Config{FS: fsys, Path: "/d", New: Identity{NodeID: 1}, Repair: func(r *Repairs) error {
		repairs = r
		return nil
	}})
	if err == nil {
		err = errors.Join(d.Finish(), d.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return repairs, d.Identity()
}

func admit(t *testing.T, r *Repairs) {
	t.Helper()
	if err := errors.Join(r.Mark("damage"), r.Admit(Identity{NodeID: 2})); err != nil {
		t.Fatal(err)
	}
}

func TestPowerCutWhileSettingAside(t *testing.T) {
	for _, losesPower := range []bool{false, true} {
		for done, steps := false, 0; !done; steps++ {
			disk, left := vfs.NewCrashableMem(), steps
			r, old := startAndStop(t, disk)
			admit(t, r)
			d, err := Open(Config{Path: "/d", FS: errorfs.Wrap(disk, errorfs.InjectorFunc(func(errorfs.Op) error {
				if left--; left < 0 {
					return errorfs.ErrInjected
				}
				return nil
			}))})
			if done = err == nil; done {
				_ = d.Close()
			}
			if losesPower {
				disk = disk.CrashClone(vfs.CrashCloneCfg{})
			}
			r, id := startAndStop(t, disk)
			if id.NodeID != 2 || r.Total() != 1 || r.Damage() != nil || len(r.Aside()) != 1 {
				t.Fatalf("after %d steps: member %d with %+v", steps, id.NodeID, r.current())
			}
			if aside, err := OpenStopped(disk, r.PathOf(r.Aside()[0])); err != nil || aside.Identity().DataDirID != old.DataDirID {
				t.Fatalf("after %d steps, the old directory is lost: %v", steps, err)
			}
		}
	}
}

func TestRepairLimitEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.NewMem()
		for _, want := range []int{0, 1, 2, 2, 2} {
			r, _ := startAndStop(t, disk)
			if r.Recent() != want {
				t.Errorf("%d of %d repairs are recent, want %d", r.Recent(), r.Total(), want)
			}
			admit(t, r)
			time.Sleep(10 * time.Hour)
		}
	})
}

func TestMarkEndsWithItsData(t *testing.T) {
	disk := vfs.NewMem()
	r, _ := startAndStop(t, disk)
	if err := errors.Join(r.Mark("damage"), disk.RemoveAll("/d/raft"), disk.RemoveAll("/d/state"), disk.Remove("/d/node.json")); err != nil {
		t.Fatal(err)
	}
	if err := r.Mark("damage"); !errors.Is(err, ErrNothing) {
		t.Errorf("marking an empty directory: %v", err)
	}
	for range 2 {
		if r, _ := startAndStop(t, disk); r.Damage() != nil {
			t.Error("new data has the old mark")
		}
	}
}
