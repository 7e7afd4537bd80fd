package mvcc

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/delta"
)

// keyLock is what a transaction that is not settled holds of the keys. It is immutable once
// it is published.
type keyLock struct {
	// id is the transaction's, for the caller to choose. It is never used again.
	id string
	// bound is the store's revision where the hold came in, or a higher one up to which the caller
	// knows that nothing is missing. Whatever the transaction will insert has a higher one.
	bound int64
	// shared are the keys that nobody else may change, and exclusive those that nobody
	// else may read in a command either, and that the transaction may change.
	shared, exclusive keys.Set
	// resolved is bound, or what was resolved when the hold became visible if that is higher:
	// whatever had been promised before has a number that the transaction's is above.
	// It is not replicated, and 0 until settle.
	resolved int64
	// entries are its spans in the store's index.
	entries []*keys.Entry[lockedSpan]
}

// resolvedOf returns the revision up to which no change to the keys of spans, or without
// spans to any key, will come any more.
func (st *state) resolvedOf(spans ...keys.Span) int64 {
	return min(st.resolved, st.keyLocks.lowestResolved(spans))
}

// readable returns the revision up to which a watcher of span may read history.
func (st *state) readable(span keys.Span) int64 {
	if st.keyLocks.anyExclusive(span) {
		return st.resolvedOf(span)
	}
	return st.rev
}

// Holds reports whether there is a hold of a transaction.
func (w *Writer) Holds(id string) bool {
	_, ok := w.s.keyLocks.byID.Get(id)
	return ok
}

// HoldsAny reports whether there is a hold.
func (w *Writer) HoldsAny() bool { return w.s.keyLocks.len() > 0 }

// Meets reports whether a command that reads and writes keys of these spans meets a hold: one
// may neither write what is held, nor read what is held exclusively.
func (w *Writer) Meets(reads, writes []keys.Span) bool {
	return w.s.keyLocks.findConflict(reads, writes, func(*keyLock) bool { return true })
}

// Met returns the ids of the holds that a command meets which reads and writes keys of these
// spans, as of the newest published state.
func (s *Store) Met(reads, writes []keys.Span) (ids []string) {
	return s.state.Load().keyLocks.conflictingIDs(reads, writes)
}

// AwaitSettled waits until ready, which is asked again whenever holds have gone from the
// published state and by AskAgain, returns true.
func (s *Store) AwaitSettled(ctx context.Context, ready func() bool) error {
	for {
		changed := s.hub.nextKeyLockChange()
		if ready() {
			return nil
		}
		s.awaiting.Add(1)
		select {
		case <-changed:
			s.awaiting.Add(-1)
		case <-ctx.Done():
			s.awaiting.Add(-1)
			return context.Cause(ctx)
		}
	}
}

// Awaited reports whether somebody waits for holds to go: in AwaitSettled, or to watch what is held.
func (s *Store) Awaited() bool {
	if s.awaiting.Load() > 0 {
		return true
	}
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	return len(s.hub.parked) > 0
}

// AskAgain has those who wait in AwaitSettled ask whether they are ready.
func (s *Store) AskAgain() {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	s.hub.wakeKeyLockWaitersLocked()
}

// Hold lets a transaction hold keys, until Insert or Release. The caller has found that they
// meet no other hold, and never uses the id again. The hold's bound is above, or the store's revision
// if that is higher: whatever is inserted must have a higher one.
func (w *Writer) Hold(id string, above int64, shared, exclusive keys.Set) {
	l := &keyLock{id: id, bound: max(above, w.rev), shared: shared, exclusive: exclusive}
	w.s.keyLockRecords.Set([]byte(id), l.append(make([]byte, 0, usualKeyLockLen)))
	w.s.keyLocks.add(l)
	w.newlyLocked = append(w.newlyLocked, exclusive)
	w.keyLocksChanged, w.changed = true, true
}

// Release ends the hold of a transaction, if there is one.
func (w *Writer) Release(id string) {
	l, ok := w.s.keyLocks.byID.Get(id)
	if !ok {
		return
	}
	w.s.keyLockRecords.Delete([]byte(id))
	w.s.keyLocks.remove(l)
	w.keyLocksChanged, w.changed = true, true
}

// AllowDeltas lets Finish leave the records of holds in deltas (internal/format/delta).
func (w *Writer) AllowDeltas() { w.allowDeltas = true }

// keyLockFormat opens the record of a hold. What a later form has stops this version.
const keyLockFormat = 1

// usualKeyLockLen is room for the record of a hold of a few keys.
const usualKeyLockLen = 256

func (l *keyLock) append(dst []byte) []byte {
	b := binary.AppendVarint(append(dst, keyLockFormat), l.bound)
	return keys.AppendSet(keys.AppendSet(b, l.shared), l.exclusive)
}

func decodeKeyLock(id string, b []byte) (*keyLock, error) {
	if len(b) == 0 {
		return nil, ErrCorrupt
	}
	if b[0] != keyLockFormat {
		return nil, fmt.Errorf("hold of form %d: %w", b[0], keys.ErrNewer)
	}
	l := &keyLock{id: id}
	var n int
	if l.bound, n = binary.Varint(b[1:]); n <= 0 {
		return nil, ErrCorrupt
	}
	var err1, err2 error
	b = b[1+n:]
	if l.shared, b, err1 = keys.CutSet(b); err1 == nil {
		l.exclusive, b, err2 = keys.CutSet(b)
	}
	if err1 != nil || err2 != nil || len(b) > 0 {
		return nil, ErrCorrupt
	}
	return l, nil
}

// loadKeyLocks reads the holds of st from Pebble.
func (s *Store) loadKeyLocks(st *state) error {
	records, values, err := delta.Load(s.db, s.layout.prefix, spaceKeyLocks)
	if err != nil {
		return fmt.Errorf("load holds: %w", err)
	}
	for _, id := range slices.Sorted(maps.Keys(values)) {
		l, err := decodeKeyLock(id, values[id])
		if err != nil {
			return fmt.Errorf("load hold %x: %w", id, err)
		}
		st.keyLocks.add(l)
	}
	s.keyLockRecords = records
	return nil
}
