package raftlog

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
)

// witnessName is the file that records how far the log has been fsynced. It holds one frame without a
// payload, which fits in a sector.
//
// The frame is overwritten after each fsync of a segment, and is itself fsynced only with a new segment
// and at Close. Whichever version of it reaches the disk is therefore true, though it may lag.
const witnessName = "SYNCED"

// errWitness is reported for a witness that cannot be read.
var errWitness = errors.New("the file is damaged")

// witness is the open witness file. Log.io protects it.
type witness struct {
	path string
	file vfs.File
	buf  []byte
}

// record notes that a segment is durable up to an offset. The segment's name must be durable too.
func (w *witness) record(s *segment, synced int64) error {
	w.buf = endFrame(beginFrame(w.buf[:0]), 0, s.id, uint64(synced))
	if _, err := w.file.WriteAt(w.buf, 0); err != nil {
		return fmt.Errorf("write %s: %w", w.path, err)
	}
	return nil
}

// begin durably records a new segment. The first call replaces the file of an earlier process.
func (w *witness) begin(o Options, s *segment) (err error) {
	first := w.file == nil
	if first {
		w.path = o.FS.PathJoin(o.Dir, witnessName)
		file, err := o.FS.Create(w.path)
		if err != nil {
			return fmt.Errorf("create %s: %w", w.path, err)
		}
		w.file = file
	}
	if err := w.record(s, s.synced); err != nil {
		return err
	}
	if err = w.sync(); err == nil && first {
		err = fsync.Dir(o.FS, o.Dir)
	}
	return err
}

func (w *witness) sync() error {
	if err := syncData(w.file); err != nil {
		return fmt.Errorf("sync %s: %w", w.path, err)
	}
	return nil
}

func (w *witness) close() error {
	if w.file == nil {
		return nil
	}
	return w.file.Close()
}

// witnessed is a lower bound for the end of the log. The zero value stands for none.
type witnessed struct {
	id     uint64
	synced int64
}

// readWitness reads the witness. A log without a usable one is checked against its segments alone:
// an earlier release wrote it, or a crash interrupted witness.begin.
func (o Options) readWitness() (witnessed, error) {
	path := o.FS.PathJoin(o.Dir, witnessName)
	file, err := o.FS.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return witnessed{}, nil
	}
	if err != nil {
		return witnessed{}, fmt.Errorf("open %s: %w", path, err)
	}
	data, err := io.ReadAll(io.LimitReader(file, frameHeader))
	if err = errors.Join(err, file.Close()); err != nil {
		o.Discarded(path, 0, err)
		return witnessed{}, nil
	}
	id, _ := identify(data, 0, 0)
	f, ok := readFrame(data, 0, id)
	if !ok {
		o.Discarded(path, 0, errWitness)
		return witnessed{}, nil
	}
	return witnessed{id: id, synced: int64(f.synced)}, nil
}

// checkBegun rejects a log that lacks the witnessed segment and all later ones. newest is nil if no
// segment is readable.
func (w witnessed) checkBegun(o Options, newest *segment) error {
	number := w.id >> randomBits
	if w.id == 0 || newest != nil && (newest.number > number || newest.id == w.id) {
		return nil
	}
	path := o.FS.PathJoin(o.Dir, fileName(number))
	if _, err := o.FS.Stat(path); errors.Is(err, os.ErrNotExist) {
		return missing(path)
	}
	return w.lost(path, 0)
}

// checkEnd rejects a newest segment that ends before the witnessed offset. Otherwise it notes that
// offset as durable.
func (w witnessed) checkEnd(newest *segment) error {
	if newest.id != w.id {
		return nil
	}
	if newest.end < w.synced {
		return w.lost(newest.path, newest.end)
	}
	newest.synced = max(newest.synced, w.synced)
	return nil
}

func (w witnessed) lost(path string, at int64) error {
	return fmt.Errorf("%w: %s has an unreadable record at offset %d, but was fsynced up to %d; %s", ErrDamaged, path, at, w.synced, remedy)
}
