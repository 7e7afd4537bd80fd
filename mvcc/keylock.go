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

// keyLock holds the keys that one unresolved cross-shard transaction has locked. It is immutable once published.
type keyLock struct {
	// id identifies the transaction. The caller chooses it and never reuses it.
	id string
	// bound is a revision that the transaction must commit above: the store's revision when the lock was taken, or a
	// higher one that the caller passed to LockKeys.
	bound int64
	// Other commands may read the shared keys but not write them. They may neither read nor write the exclusive keys,
	// which the transaction may write.
	shared, exclusive keys.Set
	// resolved is the revision up to which the locked keys are complete: the higher of bound and the replica's resolved
	// revision just before the lock was published. The transaction must commit above both. The field is not replicated, and
	// is 0 until initResolved sets it.
	resolved int64
	// entries are the lock's entries in keyLocks.bySpan.
	entries []*keys.Entry[lockedSpan]
}

// resolvedOf returns the revision at or below which no further change to spans can appear. No spans means all keys.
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

// HasKeyLock reports whether the transaction with this ID has a key lock.
func (w *Writer) HasKeyLock(id string) bool {
	_, ok := w.s.keyLocks.byID.Get(id)
	return ok
}

// HasAnyKeyLock reports whether any transaction has a key lock.
func (w *Writer) HasAnyKeyLock() bool { return w.s.keyLocks.len() > 0 }

// Meets reports whether a command that reads and writes these spans conflicts with a key lock. A write conflicts with
// any lock, and a read with an exclusive one.
func (w *Writer) Meets(reads, writes []keys.Span) bool {
	return w.s.keyLocks.findConflict(reads, writes, func(*keyLock) bool { return true })
}

// Met returns the IDs of the transactions whose published key locks conflict with these reads and writes.
func (s *Store) Met(reads, writes []keys.Span) (ids []string) {
	return s.state.Load().keyLocks.conflictingIDs(reads, writes)
}

// AwaitKeyLocks blocks until ready returns true. It calls ready again whenever the published key locks
// change, and after AskAgain.
func (s *Store) AwaitKeyLocks(ctx context.Context, ready func() bool) error {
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

// Awaited reports whether a caller of AwaitKeyLocks or a parked watcher is waiting for a key lock to be released.
func (s *Store) Awaited() bool {
	if s.awaiting.Load() > 0 {
		return true
	}
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	return len(s.hub.parked) > 0
}

// AskAgain makes the callers of AwaitKeyLocks recheck their conditions.
func (s *Store) AskAgain() {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	s.hub.wakeKeyLockWaitersLocked()
}

// LockKeys takes a key lock for a transaction, until Insert or Release. The caller must have checked for conflicts (Meets),
// and must never reuse id. The lock's bound is max(above, w.Rev()); the transaction must commit at a higher revision.
func (w *Writer) LockKeys(id string, above int64, shared, exclusive keys.Set) {
	l := &keyLock{id: id, bound: max(above, w.rev), shared: shared, exclusive: exclusive}
	w.s.keyLockRecords.Set([]byte(id), l.append(make([]byte, 0, usualKeyLockLen)))
	w.s.keyLocks.add(l)
	w.newlyLocked = append(w.newlyLocked, exclusive)
	w.keyLocksChanged, w.changed = true, true
}

// Release releases a transaction's key lock, if it has one.
func (w *Writer) Release(id string) {
	l, ok := w.s.keyLocks.byID.Get(id)
	if !ok {
		return
	}
	w.s.keyLockRecords.Delete([]byte(id))
	w.s.keyLocks.remove(l)
	w.keyLocksChanged, w.changed = true, true
}

// AllowDeltas lets Finish store the batch's key lock changes under one Pebble key (internal/format/delta).
func (w *Writer) AllowDeltas() { w.allowDeltas = true }

// keyLockFormat is the first byte of a key lock's record. Any other value makes loading fail with keys.ErrNewer.
const keyLockFormat = 1

// usualKeyLockLen is the buffer size for encoding a lock on a few keys.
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
	l.bound, n = binary.Varint(b[1:])
	if n <= 0 {
		return nil, ErrCorrupt
	}
	var err1, err2 error
	b = b[1+n:]
	l.shared, b, err1 = keys.CutSet(b)
	if err1 == nil {
		l.exclusive, b, err2 = keys.CutSet(b)
	}
	if err1 != nil || err2 != nil || len(b) > 0 {
		return nil, ErrCorrupt
	}
	return l, nil
}

// loadKeyLocks reads the key locks from Pebble into st.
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
