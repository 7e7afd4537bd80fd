package raftlog

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"strings"
	"syscall"

	"github.com/lni/vfs"
)

const (
	suffix = ".log"
	// maxFill is the most that a file is extended in advance. A write that does not change the file's
	// length can be fsynced without a commit of the file system's journal.
	maxFill = 256 << 10
)

var zeros [maxFill]byte

// segment is one file of a log.
type segment struct {
	number uint64
	// id is the number followed by random bits.
	id   uint64
	path string
	// file is for writing; nil once the segment is sealed.
	file vfs.File
	// reader is for reading.
	reader vfs.File
	// end is where the next frame begins, filled the file's length, and synced the length that is
	// known to be durable.
	end, filled, synced int64
	// fill is how far the file is extended in advance.
	fill int64
	// live is the total size of the entries that are still needed.
	live int64
	// inherited is set if an earlier process wrote the file. It is never recycled: after a failed fsync,
	// the file system may drop later writes to the same blocks too.
	inherited bool
	// unsynced is what Open found after synced, until the next checkpoint has copied it. It may exist only
	// in the page cache.
	unsynced []byte
}

func fileName(number uint64) string { return fmt.Sprintf("%016d%s", number, suffix) }

// fileNumber returns the number of a segment's file.
func fileNumber(name string) (uint64, bool) {
	digits, ok := strings.CutSuffix(name, suffix)
	if !ok {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	return n, err == nil
}

// create creates a segment's file. It reuses the file at path old, unless old is empty.
func (o Options) create(number uint64, old string) (*segment, error) {
	fs := o.FS
	s := &segment{
		number: number, id: number<<randomBits | uint64(rand.Uint32()), path: fs.PathJoin(o.Dir, fileName(number)),
		fill: min(maxFill, o.SegmentBytes),
	}
	if old != "" {
		var err error
		if s.file, err = fs.ReuseForWrite(old, s.path); err != nil {
			o.NotReused(old, err) // a new file works too
			_ = fs.Remove(old)    // if this fails, the next start removes it
		}
	}
	if s.file == nil {
		var err error
		if s.file, err = fs.Create(s.path); err != nil {
			return nil, err
		}
	}
	info, err := s.file.Stat()
	if err == nil {
		s.filled = info.Size()
		s.reader, err = fs.Open(s.path)
	}
	if err != nil {
		return nil, errors.Join(err, s.file.Close())
	}
	return s, nil
}

// write writes b at an offset, which must not leave a gap after the earlier writes.
func (s *segment) write(b []byte, at int64) error {
	if _, err := s.file.WriteAt(b, at); err != nil {
		return err
	}
	end := at + int64(len(b))
	if end <= s.filled {
		return nil
	}
	n, err := s.file.WriteAt(zeros[:s.fill], end)
	s.filled = end + int64(n)
	if errors.Is(err, syscall.ENOSPC) {
		return nil // the frames fit, and a checkpoint among them may free space
	}
	return err
}

// read fills b from an offset.
func (s *segment) read(b []byte, at int64) error {
	if s.unsynced != nil && at >= s.synced {
		copy(b, s.unsynced[at-s.synced:])
		return nil
	}
	n, err := s.reader.ReadAt(b, at)
	if n == len(b) {
		return nil
	}
	if err == nil {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("read %s at offset %d: %w", s.path, at, err)
}

// seal closes a segment for writing.
func (s *segment) seal() error {
	err := s.file.Close()
	s.file = nil
	return err
}

// close closes the files.
func (s *segment) close() error {
	var err error
	if s.file != nil {
		err = s.seal()
	}
	return errors.Join(err, s.reader.Close())
}

func closeAll(segments []*segment) (err error) {
	for _, s := range segments {
		err = errors.Join(err, s.close())
	}
	return err
}
