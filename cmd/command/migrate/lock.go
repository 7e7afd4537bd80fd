package migrate

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
)

// lockPath reserves a snapshot's path until unlock is called or the process ends.
func lockPath(path string) (unlock func(), err error) {
	name := path + ".migrate-lock"
	busy := fmt.Errorf("another latchkey migrate is using %s; let it finish, or stop it first", path)
	f, err := fileutil.TryLockFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	if errors.Is(err, fileutil.ErrLocked) {
		return nil, busy
	}
	if err != nil {
		if _, missing := os.Stat(filepath.Dir(path)); missing != nil {
			err = missing
		}
		return nil, fmt.Errorf("create the snapshot: %w; choose another directory", err)
	}
	// The previous owner may have deleted the file between the open and the lock.
	locked, _ := f.Stat() // SameFile is false after an error
	if current, _ := os.Stat(name); !os.SameFile(locked, current) {
		return nil, errors.Join(busy, f.Close())
	}
	return func() {
		_ = os.Remove(name) // a leftover blocks no later run
		_ = f.Close()       // it was not written
	}, nil
}
