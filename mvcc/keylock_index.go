package mvcc

import (
	"math"
	"slices"

	"github.com/tidwall/btree"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// keyLocks indexes a state's key locks by transaction ID and by span. It is copy-on-write.
type keyLocks struct {
	byID   btree.Map[string, *keyLock]
	bySpan *keys.Index[lockedSpan]
}

// lockedSpan is the value of a span in the index: its lock and the lock mode.
type lockedSpan struct {
	*keyLock
	exclusively bool
}

// keyLocksDegree is the B-tree degree of byID. It is small because each batch copies the nodes that it changes.
const keyLocksDegree = 8

func newKeyLocks() *keyLocks {
	return &keyLocks{byID: *btree.NewMap[string, *keyLock](keyLocksDegree), bySpan: keys.NewIndex[lockedSpan]()}
}

func (ls *keyLocks) copy() *keyLocks {
	return &keyLocks{byID: *ls.byID.Copy(), bySpan: ls.bySpan.Copy()}
}

func (ls *keyLocks) len() int { return ls.byID.Len() }

// add indexes a lock, which must not be in any index yet.
func (ls *keyLocks) add(l *keyLock) {
	ls.byID.Set(l.id, l)
	for _, span := range l.shared {
		l.entries = append(l.entries, ls.bySpan.Add(span, lockedSpan{keyLock: l}))
	}
	for _, span := range l.exclusive {
		l.entries = append(l.entries, ls.bySpan.Add(span, lockedSpan{keyLock: l, exclusively: true}))
	}
}

func (ls *keyLocks) remove(l *keyLock) {
	ls.byID.Delete(l.id)
	for _, e := range l.entries {
		ls.bySpan.Remove(e)
	}
}

// initResolved records in each new lock the revision up to which its keys are complete (keyLock.resolved). before is the
// previously published state. A lock that survives a Reload keeps its revision.
func (ls *keyLocks) initResolved(before *state) {
	ls.byID.Scan(func(id string, l *keyLock) bool {
		if l.resolved != 0 {
			return true
		}
		l.resolved = max(l.bound, before.resolved)
		if old, ok := before.keyLocks.byID.Get(id); ok {
			l.resolved = old.resolved
		}
		return true
	})
}

// anyResolvedAbove reports whether keyLock.resolved exceeds rev for any lock.
func (ls *keyLocks) anyResolvedAbove(rev int64) (found bool) {
	ls.byID.Scan(func(_ string, l *keyLock) bool {
		found = l.resolved > rev
		return !found
	})
	return found
}

// anyExclusive reports whether any key in span is locked exclusively.
func (ls *keyLocks) anyExclusive(span keys.Span) bool {
	return ls.bySpan.Find(span, func(l lockedSpan) bool { return l.exclusively })
}

// lowestBound returns the lowest bound of any exclusive lock, or math.MaxInt64 if there is none.
func (ls *keyLocks) lowestBound() int64 {
	bound := int64(math.MaxInt64)
	ls.byID.Scan(func(_ string, l *keyLock) bool {
		if len(l.exclusive) > 0 {
			bound = min(bound, l.bound)
		}
		return true
	})
	return bound
}

// lowestResolved returns the lowest keyLock.resolved of the exclusive locks that overlap spans, or math.MaxInt64 if
// there is none. No spans means all keys.
func (ls *keyLocks) lowestResolved(spans []keys.Span) int64 {
	rev := int64(math.MaxInt64)
	if len(spans) == 0 {
		ls.byID.Scan(func(_ string, l *keyLock) bool {
			if len(l.exclusive) > 0 {
				rev = min(rev, l.resolved)
			}
			return true
		})
	}
	for _, span := range spans {
		ls.bySpan.Find(span, func(l lockedSpan) bool {
			if l.exclusively {
				rev = min(rev, l.resolved)
			}
			return false
		})
	}
	return rev
}

// highestResolved returns the highest keyLock.resolved of the exclusive locks that overlap span, or 0 if there is none.
func (ls *keyLocks) highestResolved(span keys.Span) (rev int64) {
	ls.bySpan.Find(span, func(l lockedSpan) bool {
		if l.exclusively {
			rev = max(rev, l.resolved)
		}
		return false
	})
	return rev
}

// findConflict calls fn for each lock that conflicts with the reads and writes, possibly more than once, until fn
// returns true. It reports whether fn did. A write conflicts with any lock, and a read with an exclusive one.
func (ls *keyLocks) findConflict(reads, writes []keys.Span, fn func(*keyLock) bool) bool {
	return slices.ContainsFunc(writes, func(span keys.Span) bool {
		return ls.bySpan.Find(span, func(l lockedSpan) bool { return fn(l.keyLock) })
	}) || slices.ContainsFunc(reads, func(span keys.Span) bool {
		return ls.bySpan.Find(span, func(l lockedSpan) bool { return l.exclusively && fn(l.keyLock) })
	})
}

// conflictingIDs returns the sorted IDs of the transactions whose locks conflict with the reads and writes.
func (ls *keyLocks) conflictingIDs(reads, writes []keys.Span) (ids []string) {
	ls.findConflict(reads, writes, func(l *keyLock) bool {
		ids = append(ids, l.id)
		return false
	})
	slices.Sort(ids)
	return slices.Compact(ids)
}
