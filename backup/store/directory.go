package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/base/fsync"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

const (
	// syncBytes bounds the unsynced data that an fsync of the Raft log on the same disk may wait for.
	syncBytes = 1 << 20
	readBytes = 256 << 10
	// cleanUpTimeout bounds closing or deleting a file after a cancellation.
	cleanUpTimeout = time.Second
)

// directory is a Store in the local file system. Only its owner can read it, because backups hold secrets.
type directory struct {
	path  string
	usage func(path string) (vfs.DiskUsage, error)
	calls blocking
	// beforeCall lets tests hang a file system call.
	beforeCall func()
}

func newDirectory(path string) *directory {
	return &directory{path, vfs.Default.GetDiskUsage, make(blocking, maxBlocked), func() {}}
}

// do runs file system calls, which can hang on a network volume. If an abandoned call opens a file, the garbage
// collector closes it.
func (d *directory) do(ctx context.Context, call func() error) error {
	return d.calls.access(ctx, d.path, func() error {
		d.beforeCall()
		return call()
	})
}

// cleanUp is like do, but gives call a moment even after ctx has ended.
func (d *directory) cleanUp(ctx context.Context, call func() error) error {
	late, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(cleanUpTimeout, cancel) })
	defer stop()
	return d.do(late, call)
}

// Resolve follows the symbolic links of a local path, and reports whether it is a directory. It times out like a Store.
func Resolve(ctx context.Context, path string) (_ string, isDir bool, _ error) {
	var (
		resolved string
		info     fs.FileInfo
	)
	if err := newDirectory(path).do(ctx, func() (err error) {
		if info, err = os.Stat(path); err == nil {
			resolved, err = filepath.EvalSymlinks(path)
		}
		return err
	}); err != nil {
		return "", false, err
	}
	return resolved, info.IsDir(), nil
}

// List implements Store.
func (d *directory) List(ctx context.Context, prefix string) (names []string, _ error) {
	var entries []fs.DirEntry
	if err := d.do(ctx, func() (err error) {
		entries, err = os.ReadDir(d.path)
		return err
	}); err != nil {
		return nil, err
	}
	for _, e := range entries {
		if !e.IsDir() && strings.HasPrefix(e.Name(), prefix) {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// Stat implements Store.
func (d *directory) Stat(ctx context.Context, name string) (size int64, exists bool, _ error) {
	var info fs.FileInfo
	if err := d.do(ctx, func() (err error) {
		if info, err = os.Stat(filepath.Join(d.path, name)); errors.Is(err, fs.ErrNotExist) {
			_, err = os.Stat(d.path) // an unmounted volume may still have the file
		}
		return err
	}); err != nil || info == nil {
		return 0, false, err
	}
	return info.Size(), true, nil
}

// Put implements Store.
func (d *directory) Put(ctx context.Context, name string, r io.Reader, _ int64) error {
	var f *os.File
	if err := d.do(ctx, func() (err error) {
		if err = os.MkdirAll(d.path, 0o700); err == nil {
			f, err = os.OpenFile(filepath.Join(d.path, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		}
		return err
	}); err != nil {
		return err
	}
	if err := cmp.Or(d.fill(ctx, f, r), d.cleanUp(ctx, f.Close)); err != nil {
		return err
	}
	return d.do(ctx, func() error { return fsync.Dir(vfs.Default, d.path) })
}

func (d *directory) fill(ctx context.Context, f *os.File, r io.Reader) error {
	var buf bytes.Buffer
	flush := func() error {
		if _, err := buf.WriteTo(f); err != nil {
			return err
		}
		return f.Sync()
	}
	for {
		if err := d.do(ctx, d.checkSpace); err != nil {
			return err
		}
		n, err := buf.ReadFrom(io.LimitReader(r, syncBytes))
		if err != nil {
			return err
		}
		if err := d.do(ctx, flush); err != nil || n < syncBytes {
			return err
		}
	}
}

// checkSpace keeps twice a node's largest reserve free, in case a data directory shares the disk.
func (d *directory) checkSpace() error {
	u, err := d.usage(d.path)
	if floor := 2 * diskspace.MaxReserve(u.TotalBytes); err == nil && u.TotalBytes > 0 && u.AvailBytes < floor {
		return fmt.Errorf("the disk of %s has less than %d MiB free; add space or delete old backups", d.path, diskspace.MiB(floor))
	}
	return nil
}

// Get implements Store.
func (d *directory) Get(ctx context.Context, name string) (io.ReadCloser, int64, error) {
	var (
		f    *os.File
		info fs.FileInfo
	)
	if err := d.do(ctx, func() (err error) {
		if f, err = os.Open(filepath.Join(d.path, name)); err != nil {
			return err
		}
		if info, err = f.Stat(); err != nil {
			return errors.Join(err, f.Close())
		}
		return nil
	}); err != nil {
		return nil, 0, backup.Unreadable(err)
	}
	buf := make([]byte, min(info.Size(), readBytes)) // an abandoned read must not write to the caller's buffer
	read := func(p []byte) (int, error) {
		n := min(len(p), len(buf))
		if err := d.do(ctx, func() (err error) {
			n, err = f.Read(buf[:n])
			return err
		}); err != nil {
			return 0, err
		}
		return copy(p, buf[:n]), nil
	}
	return &stream{left: info.Size(), read: read, close: func() error { return d.cleanUp(ctx, f.Close) }}, info.Size(), nil
}

// Delete implements Store. It works after ctx has ended, so that a stopping node leaves no partial backup.
func (d *directory) Delete(ctx context.Context, name string) error {
	if err := d.cleanUp(ctx, func() error { return os.Remove(filepath.Join(d.path, name)) }); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
