package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// OpenStopped opens the directory of a node that does not run, and keeps it from running until Close. Nothing
// in it changes, but for the lock's file, which may have been lost.
func OpenStopped(fsys vfs.FS, path string) (*Dir, error) {
	d := &Dir{fs: fsys, path: path}
	found, err := d.read()
	switch {
	case err != nil:
		return nil, err
	case !found:
		if err := d.refuseParts(); err != nil {
			return nil, err
		}
		return nil, fmt.Errorf("%w: there is no %s in %s", ErrNothing, identityFile, path)
	}
	if d.lock, err = lockStopped(fsys, fsys.PathJoin(path, lockFile)); err != nil {
		return nil, lockError(path, err)
	}
	if err := d.checkStopped(); err != nil {
		return nil, errors.Join(err, d.lock.Close())
	}
	return d, nil
}

// lockStopped takes a directory's lock. On a read-only file system it takes a shared lock, which needs no write
// access. That still excludes a node that started before the file system became read-only, or uses another mount.
func lockStopped(fsys vfs.FS, name string) (io.Closer, error) {
	lock, err := fsys.Lock(name)
	if !errors.Is(err, syscall.EROFS) {
		return lock, err
	}
	f, err := fsys.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return io.NopCloser(nil), nil // a running node would have created the file
	}
	if err != nil {
		return nil, err
	}
	if err := readLock(f.Fd()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// checkStopped refuses a directory of which nothing can be taken.
func (d *Dir) checkStopped() error {
	// Not before: a node that runs may be writing it.
	if _, err := d.read(); err != nil {
		return err
	}
	if err := d.check(Config{}); err != nil {
		return err
	}
	switch pending, err := d.migrationPending(); {
	case err != nil:
		return err
	case pending:
		return fmt.Errorf("%w: %s is not migrated from format 1; start its node once, which needs no quorum, and stop it", ErrFormat, d.path)
	case d.id.Whole:
		return d.checkMarkers()
	case d.id.Restore != nil:
		return fmt.Errorf("%w: %s was restored, but its node has not started yet; use that backup instead", ErrNothing, d.path)
	default:
		return fmt.Errorf("%w: the first start in %s was interrupted before the node became a member", ErrNothing, d.path)
	}
}
