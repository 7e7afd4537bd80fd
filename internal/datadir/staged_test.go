package datadir

import (
	"io"
	"math"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func TestPowerCutWhileStaging(t *testing.T) {
	for done, steps := false, 0; !done; steps++ {
		disk, left := vfs.NewCrashableMem(), math.MaxInt
		c := Config{Path: "/d", New: Identity{NodeID: 1}, KeepDataDirID: true, FS: errorfs.Wrap(disk, errorfs.InjectorFunc(func(errorfs.Op) error {
			if left--; left < 0 {
				return errorfs.ErrInjected
			}
			return nil
		}))}
		d, err := Open(c)
		if err != nil {
			t.Fatal(err)
		}
		dataDirID := d.Identity().DataDirID
		left = steps
		_, err = d.StageBackup(func(w io.Writer) error {
			_, err := io.WriteString(w, "backup")
			return err
		})
		committed := err == nil && d.CommitRestore(Identity{NodeID: 1, Restore: &Restore{}}) == nil
		_ = d.Close()
		_, err = Open(c)
		done = err == nil

		c.FS = disk.CrashClone(vfs.CrashCloneCfg{})
		if d, err = Open(c); err != nil {
			t.Fatalf("after %d steps: %v", steps, err)
		}
		content, _ := d.readFile(d.Backup())
		_, staged := c.FS.Stat(d.Backup() + newSuffix)
		restored := d.Identity().Restore != nil
		if committed && !restored || restored != (string(content) == "backup") || staged == nil || d.Identity().DataDirID != dataDirID {
			t.Fatalf("after %d steps: %+v with the backup %q", steps, d.Identity(), content)
		}
	}
}
