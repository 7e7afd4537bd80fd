package raftlog

import (
	"cmp"
	"errors"
	"fmt"
)

// remedy says what to do about a damaged log.
const remedy = "check the disk, then put an intact copy of the file back, or replace the node: remove the member, add it " +
	"again, and start it with an empty directory (etcdctl member remove, member add; see docs/operate/membership.md)"

var (
	// errMissing is returned for a file that does not exist.
	errMissing = errors.New("a log segment is missing")
	// errTorn is reported for a frame that is unreadable and not known to have been fsynced.
	errTorn = errors.New("a crash interrupted the write")
)

func missing(path string) error {
	return fmt.Errorf("%w: %w: %s; %s", ErrDamaged, errMissing, path, remedy)
}

// noSegment is the error for a log that has no files but the unreadable ones.
func noSegment(dir string, unreadable []string) error {
	if len(unreadable) > 0 {
		return fmt.Errorf("%w: %s has an unreadable record at offset 0; %s", ErrDamaged, unreadable[0], remedy)
	}
	return fmt.Errorf("%w: %w: there is none in %s; %s", ErrDamaged, errMissing, dir, remedy)
}

// broken returns the error for an unreadable frame at offset at, which the frame at offset later
// shows to have been fsynced.
func broken(path string, at, later int64) error {
	return fmt.Errorf("%w: %s has an unreadable record at offset %d followed by valid records, the first at %d; %s",
		ErrDamaged, path, at, later, remedy)
}

// unreadable returns the error for an unreadable frame at c.end, or nil if the segments show no damage.
// length is that of a sealed segment, or 0.
func (c content) unreadable(length int64) error {
	if length > 0 {
		return fmt.Errorf("%w: %s has an unreadable record at offset %d of %d; %s", ErrDamaged, c.path, c.end, length, remedy)
	}
	if at, damaged := findSynced(c.data, c.end, c.number, c.id); damaged {
		return broken(c.path, c.end, at)
	}
	return nil
}

// seekFrame moves c.end to the next whole frame, and reports whether there is one.
func (c content) seekFrame() bool {
	for at := c.end + frameAlign; at+frameHeader <= c.filled; at += frameAlign {
		id, ok := identify(c.data, at, c.number)
		if !ok || c.end > 0 && id != c.id { // the first frame's id may be damaged
			continue
		}
		if _, ok := readFrame(c.data, at, id); ok {
			c.id, c.end = id, at
			return true
		}
	}
	return false
}

// tolerate returns err, unless it is damage and the log is being salvaged.
func (l *Log) tolerate(err error) error {
	if !l.opts.Salvage || !errors.Is(err, ErrDamaged) {
		return err
	}
	l.damage = cmp.Or(l.damage, err)
	return nil
}

// noteGap is called before a sealed segment is replayed. A removed segment may have replaced uncommitted
// entries, and only a later checkpoint has the replacements.
func (l *Log) noteGap(number uint64) {
	if l.beforeGap != nil || len(l.segments) == 0 || l.last().number+1 == number {
		return
	}
	l.beforeGap = make(map[member]uint64)
	for m, r := range l.replicas {
		l.beforeGap[m] = r.committed()
	}
}

// skip is tolerate for lost frames that readable ones may follow. It drops the entries that those frames may
// have replaced. checkpoint says that a checkpoint is among them.
func (l *Log) skip(err error, checkpoint bool) error {
	if err := l.tolerate(err); err != nil {
		return err
	}
	for m, r := range l.replicas {
		final := r.committed()
		if checkpoint && l.beforeGap != nil {
			final = min(final, l.beforeGap[m])
		}
		r.dropFrom(final + 1)
	}
	return nil
}

// Damage returns the first damage of a log that was opened with Options.Salvage, or nil. A damaged log may
// lack any replica, entry or change of term.
func (l *Log) Damage() error { return l.damage }

// Contiguous returns the highest index up to which a replica's log has every entry after the given one.
func (l *Log) Contiguous(shardID, replicaID, after uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.replicas[member{shardID, replicaID}]
	if r == nil {
		return after
	}
	for ; ; after++ {
		if _, ok := r.find(after + 1); !ok {
			return after
		}
	}
}
