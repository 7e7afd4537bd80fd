package datadir

import (
	"errors"
	"io/fs"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
)

// syncInherited makes everything durable that an earlier process wrote. After a kill, its last
// writes and renames may exist only in the page cache. This process reads them and builds on
// them, so a later power cut must not undo them.
func (d *Dir) syncInherited() error {
	for _, part := range []string{raftDir, stateDir, restoreDir} {
		if err := syncTree(d.fs, d.fs.PathJoin(d.path, part)); err != nil {
			return err
		}
	}
	if err := fsync.Dir(d.fs, d.path); err != nil || d.id.Whole {
		return err
	}
	// The killed process may have created the ancestors too, unless they are inaccessible or read-only.
	for dir := d.path; d.fs.PathDir(dir) != dir; {
		dir = d.fs.PathDir(dir)
		err := fsync.Dir(d.fs, dir)
		if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.EINVAL) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// syncTree fsyncs a file, or a directory and everything in it, if it exists.
func syncTree(fsys vfs.FS, path string) error {
	info, err := fsys.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist), fsys.PathBase(path) == lostAndFound:
		return nil
	case err != nil:
		return err
	case !info.IsDir():
		return syncFile(fsys, path)
	}
	names, err := fsys.List(path)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := syncTree(fsys, fsys.PathJoin(path, name)); err != nil {
			return err
		}
	}
	return fsync.Dir(fsys, path)
}

// syncFile fsyncs an existing file. Windows requires a handle with write access for that.
func syncFile(fsys vfs.FS, path string) error {
	f, err := fsys.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if errors.Is(err, fs.ErrPermission) { // a read-only file, which other systems can fsync
		f, err = fsys.Open(path)
	}
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
