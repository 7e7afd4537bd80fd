package mvcc

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// compactJournalLocked takes one step in physically compacting the journal up to the physical compaction's bound, and reports whether it got there.
// s.compactor.mu must be held.
func (s *Store) compactJournalLocked(limit int) (done bool, err error) {
	w, j := &s.compactor, s.state.Load().journal
	from := w.journalDone
	if from >= w.bound || j.last == 0 || j.last < from {
		return true, nil
	}
	// Add up the size of the removed versions. Count only keys whose deletion is journaled: the others were promoted, and
	// are counted when their records are physically compacted. A key's live version is removed once the physical compaction reaches the deletion's
	// revision, and its tombstone once the physical compaction is past that revision.
	out, versions, to := physicallyCompacted{rev: w.done.Load(), removed: w.removed.Load()}, int64(0), w.bound
	budget := stepBudget{limit, maxStepBytes}
	_, err = j.scanBlocks(&journalScan{from: from}, to, func(c *journalChange) bool {
		budget.count, budget.bytes = budget.count-1, budget.bytes-len(c.key)-len(c.value)
		if budget.spent() && c.rev > from {
			to = c.rev
		}
		if created := c.created(); c.deletes() && c.rev > from {
			out.removed, versions = out.removed+created.bytes(), versions+1
		}
		if tombstone := c.version(); c.deletes() && c.rev < to {
			out.removed, versions = out.removed+tombstone.bytes(), versions+1
		}
		return c.rev < to
	})
	if err != nil {
		return false, err
	}
	// Occasionally extend the range deletion back to the journal's start: Pebble frees an old SSTable promptly only if a
	// single range deletion covers all of it. Doing so every time would fill the memtable with nested ranges.
	w.journalDeleted += maxStepBytes - budget.bytes
	if to == w.bound && w.journalDeleted >= s.journalLimits.segment {
		from, w.journalDeleted = 0, 0
	}
	l, batch := s.layout, s.db.NewBatch()
	err = errors.Join(
		batch.DeleteRange(l.journalKey(journalBlocks, from), l.journalKey(journalBlocks, to), nil),
		batch.DeleteRange(l.journalKey(journalIndex, from), l.journalKey(journalIndex, to), nil),
		batch.Set(l.meta(metaJournalCompacted), keys.AppendInt64(nil, to), nil),
		batch.Set(l.meta(metaPhysicallyCompacted), out.encode(), nil),
	)
	if err == nil {
		err = batch.Commit(pebble.NoSync)
	}
	if err = closeAfter(batch, err); err != nil {
		return false, err
	}
	s.counters.physicallyCompacted.Add(versions)
	w.load(out)
	w.journalDone = to
	return to == w.bound, nil
}
