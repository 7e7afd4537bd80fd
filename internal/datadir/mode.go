package datadir

import (
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// restrict makes a file private to its owner. The identity holds the peer secret, and the operator may have
// created the directory with a mode that admits other users. Failure is ignored, so that a node still
// starts on a file system without modes, or with files that another user owns.
func restrict(f vfs.File) {
	if file, ok := f.(interface{ Chmod(mode fs.FileMode) error }); ok {
		_ = file.Chmod(0o600)
	}
}

// restrictIdentity applies restrict to an identity that an earlier release wrote.
func (d *Dir) restrictIdentity() {
	f, err := d.fs.Open(d.fs.PathJoin(d.path, identityFile))
	if err != nil {
		return // read reports it
	}
	restrict(f)
	_ = f.Close() // nothing was written
}
