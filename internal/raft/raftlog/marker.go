package raftlog

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
)

// markerName is the file that records how far the log has been fsynced. It holds one frame without a
// payload, which fits in a sector.
//
// The frame is overwritten after each fsync of a segment, and is itself fsynced only with a new segment
// and at Close. Whichever version of it reaches the disk is therefore true, though it may lag.
const markerName = "SYNCED"

// errMarker is reported for a marker that cannot be read.
var errMarker = errors.New("the file is damaged")

// syncMarker is the open marker file. Log.io protects it.
type syncMarker struct {
	path string
	file vfs.File
	buf  []byte
}

// record notes that a segment is durable up to an offset. The segment's name must be durable too.
func (m *syncMarker) record(s *segment, synced int64) error {
	m.buf = endFrame(beginFrame(m.buf[:0]), 0, s.id, uint64(synced))
	if _, err := m.file.WriteAt(m.buf, 0); err != nil {
		return fmt.Errorf("write %s: %w", m.path, err)
	}
	return nil
}

// begin durably records a new segment. The first call replaces the file of an earlier process.
func (m *syncMarker) begin(o Options, s *segment) (err error) {
	first := m.file == nil
	if first {
		m.path = o.FS.PathJoin(o.Dir, markerName)
		file, err := o.FS.Create(m.path)
		if err != nil {
			return fmt.Errorf("create %s: %w", m.path, err)
		}
		m.file = file
	}
	if err := m.record(s, s.synced); err != nil {
		return err
	}
	if err = m.sync(); err == nil && first {
		err = fsync.Dir(o.FS, o.Dir)
	}
	return err
}

func (m *syncMarker) sync() error {
	if err := syncData(m.file); err != nil {
		return fmt.Errorf("sync %s: %w", m.path, err)
	}
	return nil
}

func (m *syncMarker) close() error {
	if m.file == nil {
		return nil
	}
	return m.file.Close()
}

// syncPoint is a lower bound for the end of the log. The zero value stands for none.
type syncPoint struct {
	id     uint64
	synced int64
}

// readMarker reads the marker. A log without a usable one is checked against its segments alone:
// an earlier release wrote it, or a crash interrupted syncMarker.begin.
func (o Options) readMarker() (syncPoint, error) {
	path := o.FS.PathJoin(o.Dir, markerName)
	file, err := o.FS.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return syncPoint{}, nil
	}
	if err != nil {
		return syncPoint{}, fmt.Errorf("open %s: %w", path, err)
	}
	data, err := io.ReadAll(io.LimitReader(file, frameHeader))
	if err = errors.Join(err, file.Close()); err != nil {
		o.Discarded(path, 0, err)
		return syncPoint{}, nil
	}
	id, _ := identify(data, 0, 0)
	f, ok := readFrame(data, 0, id)
	if !ok {
		o.Discarded(path, 0, errMarker)
		return syncPoint{}, nil
	}
	return syncPoint{id: id, synced: int64(f.synced)}, nil
}

// checkBegun rejects a log that lacks the marked segment and all later ones. newest is nil if no
// segment is readable.
func (p syncPoint) checkBegun(o Options, newest *segment) error {
	number := p.id >> randomBits
	if p.id == 0 || newest != nil && (newest.number > number || newest.id == p.id) {
		return nil
	}
	path := o.FS.PathJoin(o.Dir, fileName(number))
	if _, err := o.FS.Stat(path); errors.Is(err, os.ErrNotExist) {
		return missing(path)
	}
	return p.lost(path, 0)
}

// checkEnd rejects a newest segment that ends before the marked offset. Otherwise it notes that
// offset as durable.
func (p syncPoint) checkEnd(newest *segment) error {
	if newest.id != p.id {
		return nil
	}
	if newest.end < p.synced {
		return p.lost(newest.path, newest.end)
	}
	newest.synced = max(newest.synced, p.synced)
	return nil
}

func (p syncPoint) lost(path string, at int64) error {
	return fmt.Errorf("%w: %s has an unreadable record at offset %d, but was fsynced up to %d; %s", ErrDamaged, path, at, p.synced, remedy)
}
