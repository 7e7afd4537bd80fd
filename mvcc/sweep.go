package mvcc

import (
	"bytes"
	"fmt"
	"slices"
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
}

// load takes over what Pebble says of earlier sweeps.
func (w *sweeper) load(s swept) {
	w.removed.Store(s.removed)
	w.done.Store(s.rev)
}

// reset begins anew with one epoch.
func (w *sweeper) reset(e *epoch) {
	w.mu.Lock()
	w.bound = w.done.Load()
	w.next = stamp{rev: w.bound}
	w.mu.Unlock()
	w.epochs.mu.Lock()
	w.epochs.list = []*epoch{e}
	w.epochs.mu.Unlock()
}

// SweepDone reports whether everything that a compaction at rev made
// superfluous has been removed.
func (s *Store) SweepDone(rev int64) bool { return s.sweep.done.Load() >= rev }

// Sweep removes some of the versions that compaction has made superfluous:
// those below the compaction revision that a newer one up to it supersedes, and
// tombstones below it. It looks at limit changes at the most, and the rest of a command's
// that it has begun with, and commits what it removes in a batch of its own, unsynced. It reports whether nothing is left
// to do. Versions that an open View may read stay for now; with nothing to do
// but them it removes nothing and reports false.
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
	bound := w.epochs.bound()
	if bound != w.bound {
		// What had to stay at the last bound may have to go now.
		w.bound, w.next.sub = bound, 0
	}
	if bound > w.done.Load() {
		r := sweepRun{s: s, bound: bound, next: w.next, batch: s.db.NewBatch()}
		defer func() { err = closeAfter(r.batch, err) }()
		finished, err := r.run(limit)
		if err != nil {
			return false, fmt.Errorf("sweep: %w", err)
		}
		out := swept{rev: w.done.Load(), removed: w.removed.Load() + r.removed}
		if finished {
			out.rev = bound
			r.next = stamp{rev: bound}
		}
		if err := r.commit(out); err != nil {
			return false, fmt.Errorf("sweep: %w", err)
		}
		w.load(out)
		s.counters.swept.Add(r.versions)
		w.next = r.next
	}
	return w.done.Load() >= s.state.Load().compact, nil
}

// maxSweepBytes ends a call of Sweep early: the deletions repeat the keys, which may be long.
const maxSweepBytes = 4 << 20

// sweepRun is one call of Sweep.
type sweepRun struct {
	s     *Store
	bound int64
	batch *pebble.Batch
	// next follows the last change that was dealt with.
	next stamp
	// changes has the storage keys of the versions that the collected changes wrote.
	changes [][]byte
	// removed is the logical size of the versions removed and versions their number.
	removed, versions int64
	buf               []byte
}

// run sweeps the next changes and reports whether it reached the bound.
func (r *sweepRun) run(limit int) (finished bool, err error) {
	if finished, err = r.collect(limit); err != nil {
		return false, err
	}
	iter, err := r.s.db.NewIter(r.s.layout.versionBounds())
	if err != nil {
		return false, err
	}
	return finished, closeAfter(iter, r.visit(iter))
}

// visit sweeps the collected changes in key order, so that it reads each block once. Any order has the same result,
// because the iterator does not see the batch.
func (r *sweepRun) visit(iter *pebble.Iterator) error {
	slices.SortFunc(r.changes, bytes.Compare)
	versions := newForward(iter)
	for _, version := range r.changes {
		if err := r.change(&versions, version); err != nil {
			return err
		}
	}
	return nil
}

// collect walks history from r.next to the bound, for at most limit changes and the rest
// of an entry, and reports whether it got there. Each change makes the versions before
// it superfluous, so that history leads to all there is to remove.
func (r *sweepRun) collect(limit int) (finished bool, err error) {
	l := r.s.layout
	h, err := openHistory(r.s.db, l, r.next, r.bound)
	if err != nil {
		return false, err
	}
	defer func() { err = closeAfter(h, err) }()
	begun := false // within an entry
	for size := 0; h.next(); {
		if limit--; !begun && (limit < 0 || r.batch.Len()+size >= maxSweepBytes) {
			return false, nil
		}
		version := l.appendVersion(make([]byte, 0, l.versionLen(h.key)), h.key, h.at.rev, h.at.sub)
		r.changes = append(r.changes, version)
		size += 2 * len(version) // a tombstone and its predecessor
		r.next = h.at.next()
		if begun = h.left > 0; begun {
			continue
		}
		if h.at.rev < r.bound {
			if err := r.batch.Delete(h.iter.Key(), nil); err != nil {
				return false, err
			}
		}
	}
	return h.err == nil, h.err
}

// change removes what the change with a storage key makes superfluous: the version
// before it, and itself if it is a tombstone. What comes before those has gone
// when their own changes were looked at, or goes with them in this batch.
func (r *sweepRun) change(versions *forward, version []byte) error {
	key, head, at, err := r.s.layout.splitVersion(r.buf[:0], version)
	if err != nil {
		return err
	}
	r.buf = key
	if !moveTo(versions, head, version) || !bytes.Equal(versions.Key(), version) {
		if err := versions.Error(); err != nil {
			return err
		}
		return fmt.Errorf("key %q at %d: no version: %w", key, at.rev, ErrCorrupt)
	}
	rec, err := r.remove(versions, key, at, true)
	if err != nil || rec.version == 1 { // a creation supersedes at most a tombstone
		return err
	}
	if !versions.Next() {
		return versions.Error()
	}
	k := versions.Key()
	if len(k) != len(version) || !bytes.HasPrefix(k, head) {
		return nil
	}
	_, err = r.remove(versions, key, stampDesc(k[len(head):]), false)
	return err
}

// moveTo moves forward to a version whose storage key begins with head.
//
// A step beyond a key's oldest version makes Pebble skip, one by one, all versions that the sweep has already deleted. A
// busy lock's history would take quadratic time, so moveTo seeks the next key while steps are that expensive.
func moveTo(versions *forward, head, version []byte) bool {
	if versions.Valid() && !bytes.HasPrefix(versions.Key(), head) {
		if steps := versions.Stats().ForwardStepCount; steps[pebble.InternalIterCall] > maxSteps/2*steps[pebble.InterfaceCall] {
			return versions.SeekGE(version)
		}
	}
	return versions.to(version)
}

// remove returns the iterator's current version. It deletes it if it is below the bound, and is a tombstone or not as dead says.
func (r *sweepRun) remove(versions *forward, key []byte, at stamp, dead bool) (record, error) {
	b, err := versions.ValueAndErr()
	if err != nil {
		return record{}, err
	}
	rec, err := decodeRecord(b)
	if err != nil {
		return rec, fmt.Errorf("key %q at %d: %w", key, at.rev, err)
	}
	if rec.dead != dead || at.rev >= r.bound {
		return rec, nil
	}
	it := newItem(key, at, rec)
	r.removed += it.bytes()
	r.versions++
	return rec, r.batch.Delete(versions.Key(), nil)
}

func (r *sweepRun) commit(out swept) error {
	if err := r.batch.Set(r.s.layout.meta(metaSwept), out.encode(), nil); err != nil {
		return err
	}
	return r.batch.Commit(pebble.NoSync)
}
