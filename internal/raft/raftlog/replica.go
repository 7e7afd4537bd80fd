package raftlog

import (
	"errors"
	"fmt"
	"slices"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/base/invariant"
)

// position is the location of an entry in the files.
type position struct {
	segment *segment // nil for a missing entry, only during replay or in a salvaged log
	at      int64
	length  uint32
}

// replica is the log's in-memory state for one replica.
type replica struct {
	// bootstrap is nil if the replica was never bootstrapped.
	bootstrap *raftpb.Bootstrap
	state     raftpb.State
	// snapshot is the newest snapshot. Its Index is 0 if there is none. It is a private copy, because
	// dragonboat keeps a reference count inside each snapshot.
	snapshot raftpb.Snapshot
	// first is the index of entries[0], or of the next entry if there are none.
	first   uint64
	entries []position
}

// end returns the index after the last entry.
func (r *replica) end() uint64 { return r.first + uint64(len(r.entries)) }

// find returns the position of an entry.
func (r *replica) find(index uint64) (position, bool) {
	if index < r.first || index >= r.end() {
		return position{}, false
	}
	p := r.entries[index-r.first]
	return p, p.segment != nil
}

// reach extends entries to include index, and fills any gap with empty positions.
func (r *replica) reach(index uint64) {
	switch {
	case len(r.entries) == 0:
		r.first = index
	case index < r.first:
		r.entries = append(make([]position, r.first-index), r.entries...)
		r.first = index
	}
	for r.end() <= index {
		r.entries = append(r.entries, position{})
	}
}

// put records the position of the entry with an index.
func (r *replica) put(index uint64, p position) {
	r.reach(index)
	at := &r.entries[index-r.first]
	at.drop()
	*at = p
	p.segment.live += int64(p.length)
}

// drop subtracts the entry from its segment's live bytes.
func (p position) drop() {
	if p.segment != nil {
		p.segment.live -= int64(p.length)
	}
}

// dropFrom drops the entries at and after an index.
func (r *replica) dropFrom(index uint64) {
	keep := min(max(index, r.first), r.end()) - r.first
	for _, p := range r.entries[keep:] {
		p.drop()
	}
	r.entries = r.entries[:keep]
}

// dropBefore drops the entries before an index.
func (r *replica) dropBefore(index uint64) {
	n := min(max(index, r.first), r.end()) - r.first
	for _, p := range r.entries[:n] {
		p.drop()
	}
	r.entries = slices.Clone(r.entries[n:])
	r.first = max(r.first, index)
}

// narrow drops the entries before first and after last. Entries in that range that have not been
// seen yet get empty positions.
func (r *replica) narrow(first, last uint64) {
	r.dropFrom(last + 1)
	r.dropBefore(first)
	if last < first {
		return
	}
	r.reach(first)
	r.reach(last)
}

// install replaces all entries with a snapshot.
func (r *replica) install(ss raftpb.Snapshot) {
	r.dropFrom(0)
	r.first = ss.Index + 1
	r.snapshot = clone(ss)
}

// clone copies a snapshot's record without its reference count.
func clone(ss raftpb.Snapshot) (c raftpb.Snapshot) {
	if err := c.Unmarshal(marshal(nil, &ss)); err != nil {
		invariant.Violated("a snapshot's record can't be read: %v", err)
	}
	return c
}

// committed returns the highest index that the log knows to be committed. A snapshot contains only
// committed entries.
func (r *replica) committed() uint64 { return max(r.state.Commit, r.snapshot.Index) }

// errHole indicates a bug, or damage that no checksum detects.
var errHole = errors.New("entries are missing")

// check returns an error if one of the replica's entries is missing.
func (r *replica) check(m member) error {
	for i, p := range r.entries {
		if p.segment == nil {
			return fmt.Errorf("%w: %w: %d of %v; %s", ErrDamaged, errHole, r.first+uint64(i), m, remedy)
		}
	}
	return nil
}
