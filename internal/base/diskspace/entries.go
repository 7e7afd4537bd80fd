package diskspace

import "sync"

const (
	// smallEntries is the size of a message that is always admitted, so that a current replica can use the last bytes for releases.
	smallEntries = 16 << 10
	// entryCopies is how often an entry reaches the disk: in the log, and later in the state.
	entryCopies = 2
	// settling is the inverse of the share of admitted bytes that each Measure takes to have reached the disk.
	settling = 8
)

// entryRoom bounds the Raft entries that arrive faster than measurements of the free space show them.
type entryRoom struct {
	mu sync.Mutex
	// The fields below are protected by mu.

	measured bool
	// room is the free space that entries may use, and pending the part that admitted ones may still take.
	room, pending uint64
	// needed is the room for a dropped message that exceeds all of it, or 0.
	needed uint64
}

// measure records the free space. Entries leave the same margin as a snapshot, but at least half of the last bytes.
func (e *entryRoom) measure(free uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.measured = true
	e.room = less(free, max(min(free/2, SnapshotMargin), lastBytes/2))
	e.pending -= e.pending / settling
	if e.needed <= e.room {
		e.needed = 0
	}
}

// blocked reports whether a dropped message will not fit until more space is free.
func (e *entryRoom) blocked() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.needed > 0
}

// AdmitEntries reports whether a follower has room for a message with size bytes of entries, and if so counts them.
func (b *Budget) AdmitEntries(size uint64) bool {
	e := &b.entries
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.measured {
		return true
	}
	pending := e.pending + entryCopies*size
	if size > smallEntries && pending > e.room {
		if entryCopies*size > e.room {
			e.needed = max(e.needed, entryCopies*size)
		}
		return false
	}
	e.pending = pending
	return true
}
