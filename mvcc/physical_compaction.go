package mvcc

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// physicalCompactor holds the progress of physical compaction (CompactPhysically).
type physicalCompactor struct {
	epochs epochs
	// removed is the logical size in bytes of all versions that CompactPhysically has deleted, as of its last commit.
	removed atomic.Int64
	// freed is the size in bytes that no longer counts: removed, plus the tombstones at the compaction revision. It does not fall when the
	// next compaction starts, which removes those tombstones.
	freed atomic.Int64
	// done is the compaction revision up to which CompactPhysically has finished and committed its work.
	done atomic.Int64

	// mu serializes calls of CompactPhysically and Reload. It guards the fields below.
	mu sync.Mutex
	// bound is the compaction revision that the current or last physical compaction works toward.
	bound int64
	// kept is the logical size of the tombstones at bound that the committed parts have visited.
	kept int64
	// next is the position in history at which the next pass starts. Invariant: all earlier changes are fully physically compacted for the
	// compaction revision in bound.
	next stamp
	// pass is the pass in progress, or nil. Invariant: it has the same bound, and its first part starts at next.
	pass *compactionPass
	// journalDone is the compaction revision up to which the journal is physically compacted.
	journalDone int64
	// journalDeleted counts the journal bytes physically compacted since a range deletion last covered the journal from its start.
	journalDeleted int
	// inJournal is set between the steps that physically compact the journal up to bound.
	inJournal bool
}

// load sets the progress from a committed meta record. w.mu must be held, except during a load of the store.
func (w *physicalCompactor) load(s physicallyCompacted) {
	w.removed.Store(s.removed)
	w.freed.Store(max(w.freed.Load(), s.removed+w.kept))
	w.done.Store(s.rev)
}

// abandon discards the pass in progress, whose uncommitted parts have changed nothing.
func (w *physicalCompactor) abandon() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pass = nil
}

// reset discards the physical compaction's uncommitted progress, and replaces the list of epochs by e.
func (w *physicalCompactor) reset(e *epoch) {
	w.mu.Lock()
	w.bound = w.done.Load()
	w.next, w.pass, w.inJournal = stamp{rev: w.bound}, nil, false
	w.mu.Unlock()
	w.epochs.mu.Lock()
	w.epochs.list = []*epoch{e}
	w.epochs.mu.Unlock()
}

// PhysicalCompactionDone reports whether the physical compaction up to rev is complete.
func (s *Store) PhysicalCompactionDone(rev int64) bool { return s.compactor.done.Load() >= rev }

// CompactPhysically runs one step of physical compaction, and reports whether no work is left. It removes the versions below the
// compaction revision that are tombstones, or are superseded at or below that revision. It keeps versions that an open
// View may read; if only those are left, it removes nothing and returns false.
//
// A step reads at most limit changes, plus the rest of a history entry, and the versions of at most
// limit changes. Several steps make up a pass, whose last steps commit its deletions in
// unsynced batches of about limit keys, one each. A pass keeps about limit keys in memory, or a quarter of the current keys if that is more.
//
// Versions at the compaction revision itself stay, superseded or not: a watch
// from there sees every change of that revision.
//
// CompactPhysically may run concurrently with all other methods, but not between BeginReload and Reload. It is crash-safe.
func (s *Store) CompactPhysically(limit int) (done bool, err error) {
	w := &s.compactor
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pass == nil {
		// Adopt a newer compaction revision, unless the journal is partly physically compacted. Passes start only after the journal is done,
		// so a target that kept rising during the journal's physical compaction could starve them.
		if bound := w.epochs.bound(); bound != w.bound && !w.inJournal {
			// Revisit the whole revision: versions at the old bound were kept, and may be removable now.
			w.bound, w.next.sub, w.kept = bound, 0, 0
		}
		if w.bound > w.done.Load() {
			done, err := s.compactJournalLocked(limit)
			if err != nil {
				return false, fmt.Errorf("compact the journal: %w", err)
			}
			w.inJournal = !done
			if !done {
				return false, nil
			}
			w.pass = newCompactionPass(s, w.next, w.bound)
		}
	}
	if w.pass != nil {
		if err := s.compactStepLocked(max(limit, 1)); err != nil {
			return false, fmt.Errorf("compact physically: %w", err)
		}
	}
	return w.done.Load() >= s.state.Load().compact, nil
}

// compactStepLocked advances the pass, and commits a part if the pass is complete. It discards a pass that fails. s.compactor.mu must be held.
func (s *Store) compactStepLocked(limit int) error {
	p := s.compactor.pass
	complete, err := p.step(limit)
	if err == nil && complete {
		err = s.commitPartLocked(p)
	}
	if err == nil && len(p.parts) > 0 {
		return nil
	}
	s.compactor.pass = nil
	return closeAfter(p, err)
}

// commitPartLocked commits the first part of a pass together with its effect on the store's size. s.compactor.mu must be held.
func (s *Store) commitPartLocked(p *compactionPass) (err error) {
	w, part := &s.compactor, p.parts[0]
	batch := part.erase.batch
	defer func() { err = closeAfter(batch, err) }()
	p.parts = p.parts[1:]
	out, next := physicallyCompacted{rev: w.done.Load(), removed: w.removed.Load() + part.removed}, part.next
	if p.last && len(p.parts) == 0 {
		out.rev, next = p.bound, stamp{rev: p.bound}
		journaled, err := s.journaledTombstones(s.state.Load().journal, p.bound)
		if err != nil {
			return err
		}
		part.kept += journaled
	}
	if err := batch.Set(s.layout.meta(metaPhysicallyCompacted), out.encode(), nil); err != nil {
		return err
	}
	if err := batch.Commit(pebble.NoSync); err != nil {
		return err
	}
	s.counters.physicallyCompacted.Add(part.versions)
	w.kept += part.kept
	w.load(out)
	w.next = next
	return nil
}
