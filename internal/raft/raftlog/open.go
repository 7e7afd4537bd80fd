package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
)

// errReadOnly is returned for a write to a log that was opened read-only.
var errReadOnly = errors.New("the log is open read-only")

// Open reads a log, or creates it. If data that had been fsynced cannot be read, the error wraps
// ErrDamaged and names the file and the offset.
func Open(o Options) (*Log, error) {
	o.SegmentBytes = cmp.Or(o.SegmentBytes, segmentBytes)
	if o.Synced == nil {
		o.Synced = func(int, time.Duration) {}
	}
	if o.NotReused == nil {
		o.NotReused = func(string, error) {}
	}
	if o.Discarded == nil {
		o.Discarded = func(string, int64, error) {}
	}
	l := &Log{opts: o, replicas: make(map[member]*replica)}
	if o.ReadOnly {
		l.opts.Made, l.err = true, errReadOnly
	} else if err := makeDir(o.FS, o.Dir); err != nil {
		return nil, fmt.Errorf("make %s: %w", o.Dir, err)
	}
	numbers, err := list(o.FS, o.Dir)
	if err != nil && (!o.Salvage || !errors.Is(err, os.ErrNotExist)) {
		return nil, err
	}
	if err := l.recover(numbers); err != nil {
		return nil, errors.Join(err, l.closeFiles())
	}
	if o.ReadOnly {
		return l, nil
	}
	if err := l.resume(numbers); err != nil {
		return nil, errors.Join(err, l.closeFiles())
	}
	return l, nil
}

// resume begins a new segment after recover, and removes the files that are not needed.
//
// What recover read beyond the last known fsync may exist only in the page cache. Another fsync would not
// help: after a failed one, Linux marks the pages clean and never writes them. The new checkpoint therefore
// copies that part.
func (l *Log) resume(numbers []uint64) error {
	// A killed process may have created the directory without syncing its parent.
	if err := fsync.Dir(l.opts.FS, l.opts.FS.PathDir(l.opts.Dir)); err != nil {
		return err
	}
	var now, later []uint64
	for _, number := range numbers {
		switch {
		case slices.ContainsFunc(l.segments, func(s *segment) bool { return s.number == number }):
		case len(l.segments) > 0 && l.last().synced == 0 && number < l.last().number:
			later = append(later, number) // the last checkpoint that is known to be durable may need it
		default:
			now = append(now, number)
		}
	}
	if err := l.removeFiles(now); err != nil {
		return err
	}
	if err := l.roll(); err != nil {
		return err
	}
	return l.removeFiles(later)
}

// makeDir durably creates a directory and its parents.
func makeDir(fs vfs.FS, dir string) error {
	above := fs.PathDir(dir)
	if above == dir {
		return nil
	}
	if _, err := fs.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := makeDir(fs, above); err != nil {
		return err
	}
	if err := fs.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return fsync.Dir(fs, above)
}

// list returns the numbers of the files in a log's directory, the newest first.
func list(fs vfs.FS, dir string) ([]uint64, error) {
	names, err := fs.List(dir)
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", dir, err)
	}
	var numbers []uint64
	for _, name := range names {
		if n, ok := fileNumber(name); ok {
			numbers = append(numbers, n)
		}
	}
	slices.SortFunc(numbers, func(a, b uint64) int { return cmp.Compare(b, a) })
	return numbers, nil
}

func (l *Log) removeFiles(numbers []uint64) error {
	for _, number := range numbers {
		path := l.opts.FS.PathJoin(l.opts.Dir, fileName(number))
		if err := l.opts.FS.Remove(path); err != nil {
			return fmt.Errorf("remove %s: %w", path, err)
		}
	}
	return nil
}

func (l *Log) closeFiles() error { return errors.Join(closeAll(l.segments), l.marker.close()) }
