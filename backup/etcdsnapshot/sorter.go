package etcdsnapshot

import (
	"bufio"
	"bytes"
	"cmp"
	"container/heap"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
)

const (
	// runBytes is how much a sorter keeps in memory. Each record counts recordOverhead in addition to its bytes.
	runBytes       = 16 << 20
	recordOverhead = 64
	// runBuffer is the size of the buffer of each run during a merge.
	runBuffer = 32 << 10
)

// sorter is an external merge sort. Of the records with the same key, it keeps the last that was added.
type sorter struct {
	// dir is for the temporary file; "" is the system's. If no file can be created there, all records stay in memory.
	dir string
	// limit is the size of a run.
	limit int

	pending []record
	bytes   int
	// file holds the sorted runs, which end at the offsets in ends. It is nil before the first run.
	file *os.File
	ends []int64
	// unlinked says that the file has no name, so that a killed process leaves nothing.
	unlinked bool
}

type record struct {
	key, value []byte
	// position is the index in sorter.pending at which the record was added.
	position int
}

// add retains both slices.
func (s *sorter) add(key, value []byte) error {
	s.pending = append(s.pending, record{key, value, len(s.pending)})
	s.bytes += len(key) + len(value) + recordOverhead
	if s.bytes < s.limit {
		return nil
	}
	s.bytes = 0
	if s.file == nil {
		s.file, _ = os.CreateTemp(s.dir, "latchkey-sort-")
		if s.file == nil {
			return nil // a container may have no writable directory
		}
		s.unlinked = os.Remove(s.file.Name()) == nil // Windows refuses this
	}
	return s.writeRun()
}

// finish must be called between the last add and the first each.
func (s *sorter) finish() error {
	if s.file != nil {
		return s.writeRun()
	}
	s.sortPending()
	return nil
}

func (s *sorter) sortPending() {
	slices.SortFunc(s.pending, func(a, b record) int { return cmp.Or(bytes.Compare(a.key, b.key), b.position-a.position) })
	s.pending = slices.CompactFunc(s.pending, func(a, b record) bool { return bytes.Equal(a.key, b.key) })
}

// writeRun moves the pending records to the file. Each key and value follows its length.
func (s *sorter) writeRun() error {
	s.sortPending()
	w := bufio.NewWriterSize(s.file, runBuffer)
	for _, r := range s.pending {
		for _, field := range [][]byte{r.key, r.value} {
			_, _ = w.Write(binary.AppendUvarint(w.AvailableBuffer(), uint64(len(field)))) // Flush returns the error
			_, _ = w.Write(field)
		}
	}
	if err := w.Flush(); err != nil {
		return fmt.Errorf("sort keys in a temporary file: %w", err)
	}
	end, err := s.file.Seek(0, io.SeekCurrent)
	s.pending, s.ends = nil, append(s.ends, end)
	return err
}

// each visits the records in key order. visit may retain the slices, but must not change them.
func (s *sorter) each(visit func(key, value []byte) error) error {
	for _, r := range s.pending {
		if err := visit(r.key, r.value); err != nil {
			return err
		}
	}
	open, err := s.openRuns()
	if err != nil {
		return err
	}
	for last := []byte(nil); len(open) > 0; {
		r := open[0]
		value, err := r.field()
		if err != nil {
			return err
		}
		if last == nil || !bytes.Equal(r.key, last) {
			if err := visit(r.key, value); err != nil {
				return err
			}
		}
		last = r.key
		switch r.key, err = r.field(); {
		case errors.Is(err, io.EOF):
			heap.Pop(&open)
		case err != nil:
			return err
		default:
			heap.Fix(&open, 0)
		}
	}
	return nil
}

func (s *sorter) openRuns() (open runs, err error) {
	var start int64
	for i, end := range s.ends {
		if start == end {
			continue
		}
		r := &run{in: bufio.NewReaderSize(io.NewSectionReader(s.file, start, end-start), runBuffer), number: i}
		if r.key, err = r.field(); err != nil {
			return nil, err
		}
		heap.Push(&open, r)
		start = end
	}
	return open, nil
}

// close removes the temporary file.
func (s *sorter) close() error {
	if s.file == nil {
		return nil
	}
	err := s.file.Close()
	if !s.unlinked {
		err = errors.Join(err, os.Remove(s.file.Name()))
	}
	return err
}

// run reads a sorted part of the file. It is positioned at the value of key.
type run struct {
	in     *bufio.Reader
	number int
	key    []byte
}

// field reads a key or a value. At the end of the run, its error matches io.EOF.
func (r *run) field() (b []byte, _ error) {
	size, err := binary.ReadUvarint(r.in)
	if err == nil {
		b = make([]byte, size)
		_, err = io.ReadFull(r.in, b)
	}
	if err != nil {
		return nil, fmt.Errorf("read sorted keys from a temporary file: %w", err)
	}
	return b, nil
}

// runs is a heap whose first run has the lowest key, and the latest record of that key.
type runs []*run

// Len implements heap.Interface.
func (h *runs) Len() int { return len(*h) }

// Less implements heap.Interface.
func (h *runs) Less(i, j int) bool {
	a, b := (*h)[i], (*h)[j]
	return cmp.Or(bytes.Compare(a.key, b.key), b.number-a.number) < 0
}

// Swap implements heap.Interface.
func (h *runs) Swap(i, j int) { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }

// Push implements heap.Interface.
func (h *runs) Push(x any) {
	r, _ := x.(*run)
	*h = append(*h, r)
}

// Pop implements heap.Interface.
func (h *runs) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
