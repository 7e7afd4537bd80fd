package mvcc

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// sweeper removes what compaction has made superfluous.
type sweeper struct {
	epochs epochs
	// removed is swept.removed as of the last commit.
	removed atomic.Int64
	// done is swept.rev as of the last commit.
	done atomic.Int64

	// mu makes Sweep exclude itself and Reload. It guards all below.
	mu sync.Mutex
	// bound is the revision that the last sweep went for.
	bound int64
	// next is the place in history from which to go on. Invariant: nothing is
	// left to remove for that bound because of changes before it.
	next stamp
	// pass is the pass in progress, or nil. Invariant: it started at next, for bound.
	pass *sweepPass
	// journalDone is the compaction revision up to which the journal is swept.
	journalDone int64
	// journalDeleted counts the bytes swept since the last deletion that started at the journal's beginning.
	journalDeleted int
	// inJournal is set between the steps that sweep the journal up to bound.
	inJournal bool
}

// load takes over what Pebble says of earlier sweeps.
func (w *sweeper) load(s swept) {
	w.removed.Store(s.removed)
	w.done.Store(s.rev)
}

// abandon discards the pass in progress, which has changed nothing yet.
func (w *sweeper) abandon() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pass = nil
}

// reset begins anew with one epoch.
func (w *sweeper) reset(e *epoch) {
	w.mu.Lock()
	w.bound = w.done.Load()
	w.next, w.pass, w.inJournal = stamp{rev: w.bound}, nil, false
	w.mu.Unlock()
	w.epochs.mu.Lock()
	w.epochs.list = []*epoch{e}
	w.epochs.mu.Unlock()
}

// SweepDone reports whether everything that a compaction at rev made
// superfluous has been removed.
func (s *Store) SweepDone(rev int64) bool { return s.sweep.done.Load() >= rev }

// Sweep takes one step in removing the versions that compaction has made superfluous:
// those below the compaction revision that a newer one up to it supersedes, and
// tombstones below it. It reports whether nothing is left to do. Versions that an open
// View may read stay for now; if only they are left, it removes nothing and reports false.
//
// A step reads at most limit changes, plus the rest of a history entry, and the versions of at most
// limit changes. Several steps make up a pass, whose last step commits all its deletions in
// one unsynced batch. A pass keeps about limit keys in memory.
//
// Versions at the compaction revision itself stay, superseded or not: a watch
// from there sees every change of that revision.
//
// Sweep runs beside everything else except BeginReload to Reload. It may be
// stopped by a crash at any moment.
func (s *Store) Sweep(limit int) (done bool, err error) {
	w := &s.sweep
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pass == nil {
		// The bound stays until the journal is swept, so that frequent compactions cannot starve the passes.
		if bound := w.epochs.bound(); bound != w.bound && !w.inJournal {
			// What had to stay at the last bound may have to go now.
			w.bound, w.next.sub = bound, 0
		}
		if w.bound > w.done.Load() {
			done, err := s.sweepJournalLocked(limit)
			if err != nil {
				return false, fmt.Errorf("sweep the journal: %w", err)
			}
			if w.inJournal = !done; !done {
				return false, nil
			}
			w.pass = newSweepPass(s, w.next, w.bound)
		}
	}
	if w.pass != nil {
		if err := s.sweepStepLocked(max(limit, 1)); err != nil {
			return false, fmt.Errorf("sweep: %w", err)
		}
	}
	return w.done.Load() >= s.state.Load().compact, nil
}

// sweepStepLocked advances the pass and commits it if it is complete. It discards a pass that fails. s.sweep.mu must be held.
func (s *Store) sweepStepLocked(limit int) error {
	p := s.sweep.pass
	complete, err := p.step(limit)
	if err == nil {
		if !complete {
			return nil
		}
		err = s.commitPassLocked(p)
	}
	s.sweep.pass = nil
	return closeAfter(p.batch, err)
}

// commitPassLocked commits a pass together with its effect on the store's size. s.sweep.mu must be held.
func (s *Store) commitPassLocked(p *sweepPass) error {
	w := &s.sweep
	out, next := swept{rev: w.done.Load(), removed: w.removed.Load() + p.removed}, p.next
	if p.last {
		out.rev, next = p.bound, stamp{rev: p.bound}
	}
	if err := p.batch.Set(s.layout.meta(metaSwept), out.encode(), nil); err != nil {
		return err
	}
	if err := p.batch.Commit(pebble.NoSync); err != nil {
		return err
	}
	s.counters.swept.Add(p.versions)
	w.load(out)
	w.next = next
	return nil
}
