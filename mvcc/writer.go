package mvcc

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/invariant"
	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// Leases is what a Writer needs to know of leases and tells about them.
type Leases interface {
	// Exists reports whether there is a lease id.
	Exists(id int64) bool
	// Attach and Detach say that key now belongs, or no longer belongs, to
	// lease id. key must not be changed and may be kept.
	Attach(id int64, key []byte)
	Detach(id int64, key []byte)
}

// Opts is how one command is to be applied.
type Opts struct {
	// Number is the revision the command gets if it changes something, and the
	// store reaches in any case. 0 means the next one, if it changes something.
	// Invariant: it is 0 or above the Writer's revision.
	Number int64
	// Compacted is a revision below which the command finds no history, if that is
	// above the store's compaction revision; 0 for none.
	Compacted int64
	// Want says that somebody waits for the answer. Without it a command that is
	// not rejected answers nil.
	Want bool
	// ShortLived lets a key that the command creates go into the journal. Releases without a journal cannot open the
	// store afterwards. Replicas need not agree on it.
	ShortLived bool
}

// Writer applies the commands of one batch. Its calls see what earlier ones of
// the batch have done; readers see nothing before Publish. The order is: any
// commands, Finish, the commit of the Pebble batch, Publish. A Writer that does
// not get to Publish leaves the Store unusable until Reload.
//
// A Writer keeps the keys and values of the requests it is given, in memory and
// in the events it publishes: the caller must not change them afterwards. It does
// not keep the messages, so the caller may reuse those.
type Writer struct {
	reader
	s       *Store
	batch   *pebble.Batch
	leases  Leases
	pending pending
	// run is what is still to be written of the history.
	run run
	// unsorted are the records that have yet to go into the batch.
	unsorted records
	// overflow is what the batch has no room for.
	overflow overflow
	// candidate is the last change if it can go into the journal. It is stored with the next one.
	candidate change
	// promoted says that the tree has changed by a promotion.
	promoted bool
	// added and live follow the sizes of applied.added and Store.live.
	added, live int64
	// base follows state.base.
	base int64
	// keyLocksChanged says that the holds are not those of the state before, and held has the exclusive keys
	// of those that came in the batch.
	keyLocksChanged bool
	newlyLocked     []keys.Set
	// changed says that Finish has something to write.
	changed bool
	// allowDeltas is set by AllowDeltas.
	allowDeltas bool

	// The running command: the revision it will have and its changes so far.
	// The reader's rev is number as soon as there is one. numbered says that the
	// number was given.
	commandRev  int64
	revAssigned bool
	sub         uint32
	// hasDeleted says that a tombstone is among them.
	hasDeleted bool
	// shortLived is Opts.ShortLived.
	shortLived bool
}

// pending is what a batch has written so far.
type pending struct {
	// base is a revision that Pebble holds everything up to.
	base int64
	// changes are in the order in which they were made. The stamps of each key rise,
	// and, but for insertions, all do. Their items have their values, long ones too,
	// until they are published.
	changes []change
}

// dropValues takes the values that are too long to be kept in memory from the
// batch's items, before readers see them.
func (p *pending) dropValues() {
	for i := range p.changes {
		if it := p.changes[i].it; it.size > inlineValue && !it.young {
			it.value = nil
		}
	}
}

// change is one step from a version of a key to the next.
type change struct {
	it *item
	// prev is the key's version before the command that made the change, nil if
	// it did not exist.
	prev *item
}

// NewWriter returns the writer of the next batch. It writes into b, which stays
// the caller's and may hold other things.
func (s *Store) NewWriter(b *pebble.Batch, leases Leases) *Writer {
	st := s.state.Load()
	w := &Writer{s: s, batch: b, leases: leases, added: st.added, live: s.live, base: st.base}
	w.pending.base = st.rev
	w.reader = reader{
		db: s.db, layout: s.layout, cur: s.cur, creations: s.creations.working(),
		rev: st.rev, top: st.rev, compact: st.compact, floor: st.compact,
		pending: &w.pending, counters: &s.counters, journal: st.journal,
	}
	return w
}

// Rev returns the revision that the commands so far have led to.
func (w *Writer) Rev() int64 { return w.rev }

// Compacted returns the compaction revision that the commands so far have led
// to, -1 if there was no compaction.
func (w *Writer) Compacted() int64 { return w.compact }

// begin starts a command. What it sees of the past ends just below its number.
func (w *Writer) begin(o Opts) {
	w.sub, w.hasDeleted, w.shortLived = 0, false, o.ShortLived
	w.floor = w.compact
	if o.Compacted > 0 {
		w.floor = max(w.floor, o.Compacted)
	}
	w.commandRev, w.revAssigned = w.rev+1, o.Number != 0
	if w.revAssigned {
		if o.Number <= w.rev {
			invariant.Violated("command number %d at revision %d", o.Number, w.rev)
		}
		w.Reach(o.Number - 1)
		w.commandRev = o.Number
	}
}

// end ends a command. What has a number reaches it even if it changed nothing or
// was rejected.
func (w *Writer) end() {
	if w.revAssigned {
		w.Reach(w.commandRev)
	}
}

// headerRev returns the revision for the header of the running command's answer.
func (w *Writer) headerRev() int64 {
	if w.revAssigned {
		return w.commandRev
	}
	return w.rev
}

// Reach says that no change up to revision rev will come any more.
func (w *Writer) Reach(rev int64) {
	if rev > w.rev {
		w.rev = rev
		w.changed = true
	}
}

// write makes it, whose stamp it sets, the newest version of its key. old is
// the key's current version, or nil.
func (w *Writer) write(it, old *item, value []byte) error {
	it.mod, it.sub = w.commandRev, w.sub
	w.sub++
	newest := w.commandRev > w.rev
	w.rev, w.top = max(w.rev, w.commandRev), max(w.top, w.commandRev)
	w.changed = true
	it.size, it.value = int32(len(value)), value
	if err := w.store(it, old, newest); err != nil {
		return err
	}
	w.pending.changes = append(w.pending.changes, change{it: it, prev: w.before(it.key, old)})
	w.hasDeleted = w.hasDeleted || it.dead
	w.added += it.bytes()
	w.index(it, old)
	return nil
}

// before returns what key was before the running command, given its current
// version old.
func (w *Writer) before(key []byte, old *item) *item {
	if w.sub == 1 || old != nil && old.mod != w.commandRev || old == nil && !w.hasDeleted {
		return old
	}
	// The command has perhaps changed the key already.
	for _, c := range slices.Backward(w.pending.changes) {
		if c.it.mod != w.commandRev {
			break
		}
		if bytes.Equal(c.it.key, key) {
			return c.prev
		}
	}
	return old
}

// index brings the trees up to version it, which follows old.
func (w *Writer) index(it, old *item) {
	if o := w.s.sizes.Load(); o != nil {
		o.changed(it, old)
	}
	if old != nil {
		w.live -= old.bytes()
	}
	if it.dead {
		w.cur.DeleteHint(it, &w.hint)
		w.s.creations.deleted(old)
		return
	}
	w.live += it.bytes()
	w.cur.SetHint(it, &w.hint)
	if old == nil {
		w.s.creations.created(it)
	}
}

// Compact makes rev the compaction revision. It only says so: Sweep removes
// what is superseded. It returns ErrCompacted for a revision that is not above
// the last compaction, ErrFutureRev for one above the newest, and ErrHeld for one
// above the bound of an exclusive hold.
func (w *Writer) Compact(rev int64) error {
	switch {
	case rev <= w.compact:
		return ErrCompacted
	case rev > w.rev:
		return ErrFutureRev
	case rev > w.s.keyLocks.lowestBound():
		return ErrHeld
	}
	base, err := w.newestChange(rev)
	if err != nil {
		return fmt.Errorf("compact: %w", err)
	}
	w.compact, w.floor, w.base = rev, rev, max(w.base, base)
	w.changed = true
	return nil
}

// newestChange returns the revision of the newest change up to rev that is still
// in the history, 0 if there is none.
func (w *Writer) newestChange(rev int64) (newest int64, err error) {
	for i := range w.pending.changes {
		if mod := w.pending.changes[i].it.mod; mod <= rev {
			newest = max(newest, mod)
		}
	}
	journaled, err := w.journal.revsUpTo(rev)
	if err != nil {
		return 0, err
	}
	newest = slices.Max(append(journaled, newest))
	history, err := w.db.NewIter(w.layout.historyBounds(stamp{}, rev))
	if err != nil {
		return 0, err
	}
	defer func() { err = closeAfter(history, err) }()
	if !history.Last() {
		return newest, history.Error()
	}
	at, _, err := w.layout.splitHistory(history.Key())
	return max(newest, at.rev), err
}

// Finish writes what is left to write into the batch. It is called once, after
// the last command and before the commit.
func (w *Writer) Finish() error {
	if !w.changed {
		return nil
	}
	if err := w.finishJournal(); err != nil {
		return err
	}
	w.endRun()
	if err := w.storeRecords(); err != nil {
		return err
	}
	if err := w.s.keyLockRecords.Finish(w.batch, w.allowDeltas); err != nil {
		return err
	}
	a := applied{rev: w.rev, compact: w.compact, added: w.added}
	if err := w.batch.Set(w.layout.meta(metaApplied), a.encode(), nil); err != nil {
		return err
	}
	if w.compact == w.s.state.Load().compact {
		return nil
	}
	return w.batch.Set(w.layout.meta(metaBase), keys.AppendInt64(nil, w.base), nil)
}

// Publish makes the batch, which has been committed, visible to new Views and
// hands its events to the watchers, at one moment.
func (w *Writer) Publish() {
	if !w.changed {
		return
	}
	s := w.s
	s.live = w.live
	old := s.state.Load()
	st := &state{
		applied: applied{rev: w.rev, compact: w.compact, added: w.added}, base: w.base,
		cur: old.cur, creations: old.creations, live: w.live, keyLocks: old.keyLocks,
		journal: old.journal, generation: old.generation, epoch: old.epoch,
	}
	if len(w.pending.changes) > 0 || w.promoted || s.tail.sealed != old.journal.sealed {
		if s.counters.byCreation.Load() {
			s.creations.grow(s.cur, creationsStep)
		}
		st.cur, st.creations = s.cur.Copy(), s.creations.published()
		st.journal = s.tail.published(st.cur)
	}
	if w.keyLocksChanged {
		st.keyLocks = s.keyLocks.copy()
	}
	if st.compact != old.compact {
		st.epoch = &epoch{compact: st.compact}
	}
	s.hub.publish(w, st)
	if st.epoch != old.epoch {
		s.sweep.epochs.push(st.epoch)
	}
}
