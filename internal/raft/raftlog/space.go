package raftlog

import "slices"

// needed reports whether a sealed segment holds enough live entries to outlast the next roll.
func (l *Log) needed(s *segment) bool { return s.synced > 0 && s.live > l.opts.SegmentBytes/sparse }

// Retained returns the bytes of the segments that live entries keep on disk.
func (l *Log) Retained() (bytes uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments {
		if l.needed(s) || s == l.last() {
			bytes += uint64(s.end)
		}
	}
	return bytes
}

// OlderThan returns the highest index that a replica has in a retained segment before the newest
// bytes of the log, or 0. Once all replicas have dropped their entries up to there, those
// segments are removed.
func (l *Log) OlderThan(shardID, replicaID, bytes uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.replicas[member{shardID, replicaID}]
	if r == nil {
		return 0
	}
	var oldestKept, kept uint64
	for _, s := range slices.Backward(l.segments) {
		oldestKept, kept = s.number, kept+uint64(s.end)
		if kept >= bytes {
			break
		}
	}
	for i, p := range slices.Backward(r.entries) {
		if p.segment.number < oldestKept && l.needed(p.segment) {
			return r.first + uint64(i)
		}
	}
	return 0
}

// Shrink returns the space of dropped entries to the file system now, instead of reusing it later.
func (l *Log) Shrink() error {
	l.io.Lock()
	defer l.io.Unlock()
	if err := l.removeSpare(); err != nil || !l.hasGarbage() {
		return err
	}
	if err := l.roll(); err != nil {
		return err
	}
	return l.removeSpare()
}

// hasGarbage reports whether a roll would free more than a new segment takes. l.io must be held.
func (l *Log) hasGarbage() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.segments, func(s *segment) bool {
		return !l.needed(s) && s.filled-s.live > 2*min(maxFill, l.opts.SegmentBytes)
	})
}

// removeSpare removes the file that was kept for reuse. l.io must be held.
func (l *Log) removeSpare() error {
	spare := l.spare
	l.spare = ""
	if spare == "" {
		return nil
	}
	return l.opts.FS.Remove(spare)
}

// DiskBytes returns the size of the log's files. It does not wait for writes in flight.
func (l *Log) DiskBytes() (bytes uint64) {
	numbers, _ := list(l.opts.FS, l.opts.Dir) // an unreadable directory fails the next roll
	for _, number := range numbers {
		if info, err := l.opts.FS.Stat(l.opts.FS.PathJoin(l.opts.Dir, fileName(number))); err == nil {
			bytes += uint64(info.Size())
		}
	}
	return bytes
}
