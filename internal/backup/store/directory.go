package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/base/fsync"
)

// syncBytes bounds the unsynced data that an fsync of the Raft log on the same disk may wait for.
const syncBytes = 1 << 20

// directory is a Store in the local file system. Only its owner can read it, because backups hold secrets.
type directory struct {
	path  string
	usage func(path string) (vfs.DiskUsage, error)
}

func newDirectory(path string) *directory { return &directory{path, vfs.Default.GetDiskUsage} }

// List implements Store.
func (d *directory) List(_ context.Context, prefix string) (names []string, _ error) {
	entries, err := os.ReadDir(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if !e.IsDir() && strings.HasPrefix(e.Name(), prefix) {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// Put implements Store.
func (d *directory) Put(_ context.Context, name string, r io.Reader, _ int64) error {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(d.path, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(d.fill(f, r), f.Close()); err != nil {
		return err
	}
	return fsync.Dir(vfs.Default, d.path)
}

func (d *directory) fill(f *os.File, r io.Reader) error {
	for {
		if err := d.checkSpace(); err != nil {
			return err
		}
		n, err := io.Copy(f, io.LimitReader(r, syncBytes))
		if err != nil {
			return err
		}
		if err := f.Sync(); err != nil || n < syncBytes {
			return err
		}
	}
}

// checkSpace keeps twice the NOSPACE reserve free, in case a data directory shares the disk.
func (d *directory) checkSpace() error {
	u, err := d.usage(d.path)
	if floor := 2 * diskspace.Reserve(u.TotalBytes); err == nil && u.TotalBytes > 0 && u.AvailBytes < floor {
		return fmt.Errorf("the disk of %s has less than %d MiB free; add space or delete old backups", d.path, diskspace.MiB(floor))
	}
	return nil
}

// Get implements Store.
func (d *directory) Get(_ context.Context, name string) (io.ReadCloser, int64, error) {
	f, err := os.Open(filepath.Join(d.path, name))
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return f, info.Size(), nil
}

// Delete implements Store.
func (d *directory) Delete(_ context.Context, name string) error {
	if err := os.Remove(filepath.Join(d.path, name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
