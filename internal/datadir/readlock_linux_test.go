package datadir

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// readOnlyMount fails to create the lock file, as a read-only file system does.
type readOnlyMount struct{ vfs.FS }

func (readOnlyMount) Lock(name string) (io.Closer, error) {
	return nil, &fs.PathError{Op: "open", Path: name, Err: unix.EROFS}
}

func TestOpenStoppedOnAReadOnlyFileSystem(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := configOn(vfs.Default)
	c.Path = t.TempDir()
	closed(t, open(t, c))
	f, err := os.Create(filepath.Join(c.Path, lockFile))
	must(err)
	defer f.Close()
	// An open file description lock conflicts like that of another process.
	lockAsNode := func() error { return unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}) }
	mount := readOnlyMount{vfs.Default}

	d, err := OpenStopped(mount, c.Path)
	must(err)
	if lockAsNode() == nil {
		t.Error("a node can start while the directory is read")
	}
	closed(t, d)

	must(lockAsNode())
	if _, err := OpenStopped(mount, c.Path); !errors.Is(err, ErrInUse) {
		t.Errorf("a directory in use: %v", err)
	}

	must(os.Remove(f.Name()))
	d, err = OpenStopped(mount, c.Path)
	must(err)
	closed(t, d)
}
