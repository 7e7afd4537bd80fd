package datadir

import (
	"errors"
	"io/fs"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// windowsFS denies fsync on read-only handles, as FlushFileBuffers does.
type windowsFS struct{ vfs.FS }

type readOnlyFile struct{ vfs.File }

func (readOnlyFile) Sync() error { return fs.ErrPermission }

func (w windowsFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := w.FS.Open(name, opts...)
	return readOnlyFile{f}, err
}

func TestRestartSyncsNoReadOnlyHandle(t *testing.T) {
	disk := windowsFS{vfs.NewMem()}
	for start := range 2 {
		d, err := Open(Config{FS: disk, Path: "data", New: Identity{NodeID: 1}})
		if err == nil {
			err = errors.Join(d.Finish(), d.Close())
		}
		if err != nil {
			t.Fatalf("start %d: %v", start, err)
		}
	}
}
