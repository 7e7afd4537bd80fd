package raftlog

import (
	"fmt"
	"math"
)

// bounds keep the memory of a replay proportional to the size of the files, whatever indexes
// the files claim to hold.
type bounds struct {
	// newest is the segment whose checkpoint says which older entries are needed.
	newest *segment
	// needed holds the first and the last index that this checkpoint gives for each replica.
	needed map[member][2]uint64
	// room is the number of positions that may still be reserved for entries not yet seen.
	room uint64
	// salvage is Options.Salvage.
	salvage bool
}

// readCheckpoint returns the lengths of the sealed segments that the newest one needs, by number,
// and the bounds for replaying them. numbers are those of all files.
func (l *Log) readCheckpoint(newest content, numbers []uint64) (map[uint64]int64, *bounds, error) {
	lengths, sizes := make(map[uint64]int64), make(map[uint64]int64)
	b := &bounds{newest: newest.segment, needed: make(map[member][2]uint64), salvage: l.opts.Salvage}
	for _, number := range numbers {
		info, err := l.opts.FS.Stat(l.opts.FS.PathJoin(l.opts.Dir, fileName(number)))
		if err != nil {
			return nil, nil, err
		}
		sizes[number] = info.Size()
		b.room += uint64(info.Size()) / entryHeader
	}
	first, _ := readFrame(newest.data, 0, newest.id)
	err := eachItem(first, func(i item) error {
		if i.kind != kindSegment && i.kind != kindRange {
			return nil
		}
		n, err := i.numbers(2)
		switch {
		case err != nil:
			return err
		case i.kind == kindRange:
			b.needed[i.member] = [2]uint64(n)
			return b.reserve(n[0], n[1])
		case n[0] >= newest.number || n[1] == 0 || n[1] > math.MaxInt64:
			return fmt.Errorf("%w: it lists segment %d with %d bytes; %s", ErrDamaged, n[0], n[1], remedy)
		}
		lengths[n[0]] = int64(n[1])
		err = l.checkSize(n[0], sizes, int64(n[1]))
		if err != nil {
			b.room += n[1] / entryHeader // a salvaged log has holes in place of the lost entries
		}
		return l.tolerate(err)
	})
	return lengths, b, err
}

// checkSize rejects a sealed segment whose file is missing, or shorter than its frames without
// padding.
func (l *Log) checkSize(number uint64, sizes map[uint64]int64, length int64) error {
	path := l.opts.FS.PathJoin(l.opts.Dir, fileName(number))
	switch size, ok := sizes[number]; {
	case !ok:
		return missing(path)
	case size <= length-frameAlign:
		return fmt.Errorf("%w: %s has %d of %d bytes; %s", ErrDamaged, path, size, length, remedy)
	}
	return nil
}

// reserve accounts for the positions from first to last, and fails if the files cannot hold them.
func (b *bounds) reserve(first, last uint64) error {
	if last < first {
		return nil
	}
	if last-first >= b.room || last > math.MaxInt64 {
		return fmt.Errorf("%w: %w: the files are too short for entries %d to %d; %s", ErrDamaged, errHole, first, last, remedy)
	}
	b.room -= last - first + 1
	return nil
}

// clip returns the part of a range of indexes that the newest checkpoint needs.
func (b *bounds) clip(m member, first, last uint64) (from, to uint64) {
	needed := b.needed[m]
	return max(first, needed[0], 1), min(last, needed[1])
}

// admit reports whether the position of an entry in segment s must be recorded.
func (b *bounds) admit(s *segment, m member, r *replica, index uint64) (bool, error) {
	switch {
	case s != b.newest:
		from, to := b.clip(m, index, index)
		return from <= to, nil
	case b.salvage && index > r.end() && index-r.end() >= b.room: // a lost frame installed a snapshot
		r.dropFrom(0)
		fallthrough
	case len(r.entries) == 0:
		return true, b.reserve(index, index)
	case index < r.first:
		return true, b.reserve(index, r.first-1)
	}
	return true, b.reserve(r.end(), index)
}
