package command

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	workInfix = ".work-"
	workLock  = "LOCK"
	// workMarker identifies a work directory of recover. Its owner creates it after it has locked workLock.
	workMarker = "latchkey-recover"
)

// makeWork creates a work directory next to output, and keeps it locked until remove is called.
func makeWork(output string) (dir string, remove func() error, err error) {
	if dir, err = os.MkdirTemp(filepath.Dir(output), filepath.Base(output)+workInfix); err != nil {
		return "", nil, err
	}
	remove = func() error { return os.RemoveAll(dir) }
	// On a file system without locks, the directory stays unmarked, so that no other run deletes it.
	if lock, err := vfs.Default.Lock(filepath.Join(dir, workLock)); err == nil {
		remove = func() error { return errors.Join(lock.Close(), os.RemoveAll(dir)) }
		if err := os.WriteFile(filepath.Join(dir, workMarker), nil, 0o600); err != nil {
			return "", nil, errors.Join(err, remove())
		}
	}
	return dir, remove, nil
}

// removeAbandonedWork deletes the work directories that killed runs have left in parent.
func removeAbandonedWork(parent string, warnings io.Writer) {
	entries, _ := os.ReadDir(parent) // makeWork reports an unusable parent
	for _, e := range entries {
		if !e.IsDir() || !strings.Contains(e.Name(), workInfix) {
			continue
		}
		dir := filepath.Join(parent, e.Name())
		if _, err := os.Lstat(filepath.Join(dir, workMarker)); err != nil {
			continue
		}
		lock, err := vfs.Default.Lock(filepath.Join(dir, workLock))
		if err != nil {
			continue // its owner is running
		}
		if err := errors.Join(lock.Close(), os.RemoveAll(dir)); err != nil {
			_, _ = fmt.Fprintf(warnings, "warning: cannot delete the work directory of an earlier run: %s\n", escape(err.Error()))
		}
	}
}
