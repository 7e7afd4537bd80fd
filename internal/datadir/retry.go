package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
)

// retryLockFile keeps two attempts of a restore apart. It is not lockFile, which shows that a node has used the directory.
const retryLockFile = "RESTORE.LOCK"

// DiscardRestore removes an earlier restore, finished or not, on which no node has started. It leaves any other
// contents for Make to reject. The caller closes the returned lock after its own Make.
func DiscardRestore(fsys vfs.FS, path string) (io.Closer, error) {
	if err := makeDurably(fsys, path); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	lock, err := fsys.Lock(fsys.PathJoin(path, retryLockFile))
	if err != nil {
		return nil, lockError(path, err)
	}
	if err := discardRestore(fsys, path); err != nil {
		return nil, errors.Join(fmt.Errorf("discard the earlier restore: %w", err), lock.Close())
	}
	return lock, nil
}

func discardRestore(fsys vfs.FS, path string) error {
	names, err := fsys.List(path)
	other := func(name string) bool {
		return !slices.Contains([]string{lostAndFound, retryLockFile, restoreDir, identityFile, identityFile + newSuffix}, name)
	}
	if err != nil || !slices.Contains(names, restoreDir) || slices.ContainsFunc(names, other) {
		return err
	}
	tables := fsys.PathJoin(restoreDir, tablesDir)
	// The identity goes first, so that a crash leaves an unfinished restore.
	for _, name := range []string{identityFile, identityFile + newSuffix, fsys.PathJoin(restoreDir, backupFile), tables, restoreDir} {
		remove := fsys.Remove // it keeps a directory with unknown files
		if name == tables {
			remove = fsys.RemoveAll
		}
		if err := remove(fsys.PathJoin(path, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := fsync.Dir(fsys, path); err != nil {
			return err
		}
	}
	return nil
}

// BackupIn returns the file in which a restore into path keeps its copy of the backup.
func BackupIn(fsys vfs.FS, path string) string { return (&Dir{fs: fsys, path: path}).Backup() }
