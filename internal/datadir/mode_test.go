//go:build unix

package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestIdentityIsPrivate(t *testing.T) {
	path := t.TempDir()
	identity := filepath.Join(path, identityFile)
	for _, when := range []string{"new", "written by an earlier release"} {
		d, err := Open(Config{FS: vfs.Default, Path: path, New: Identity{NodeID: 1}})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(d.Finish(), d.Close()); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{identityFile, raftDir, stateDir, "tmp"} {
			info, err := os.Stat(filepath.Join(path, name))
			if err != nil {
				t.Fatal(err)
			}
			if info.Mode().Perm()&0o077 != 0 {
				t.Errorf("%s, %s: mode %v", name, when, info.Mode())
			}
		}
		if err := os.Chmod(identity, 0o644); err != nil { //nolint:gosec // the mode that Open must fix
			t.Fatal(err)
		}
	}
}
