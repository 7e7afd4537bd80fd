package mvcc

import (
	"math"
	"slices"

	"github.com/tidwall/btree"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// keyLocks are the holds of a state, by transaction and by what they hold. A copy shares what neither has
// changed.
type keyLocks struct {
	byID   btree.Map[string, *keyLock]
	bySpan *keys.Index[lockedSpan]
}

// lockedSpan says how a span is held.
type lockedSpan struct {
	*keyLock
	exclusively bool
}

// keyLocksDegree is that of byID: small, since each batch copies the nodes that it changes.
const keyLocksDegree = 8

func newKeyLocks() *keyLocks {
	return &keyLocks{byID: *btree.NewMap[string, *keyLock](keyLocksDegree), bySpan: keys.NewIndex[lockedSpan]()}
}

func (ls *keyLocks) copy() *keyLocks {
	return &keyLocks{byID: *ls.byID.Copy(), bySpan: ls.bySpan.Copy()}
}

func (ls *keyLocks) len() int { return ls.byID.Len() }

// add lets in a hold that is in no holds. remove lets it out.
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

// initResolved sets from of the holds that are new since the state before.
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

// anyResolvedAbove reports whether a hold is from a revision above rev on.
func (ls *keyLocks) anyResolvedAbove(rev int64) (found bool) {
	ls.byID.Scan(func(_ string, l *keyLock) bool {
		found = l.resolved > rev
		return !found
	})
	return found
}

// anyExclusive reports whether some key of span is held exclusively.
func (ls *keyLocks) anyExclusive(span keys.Span) bool {
	return ls.bySpan.Find(span, func(l lockedSpan) bool { return l.exclusively })
}

// lowestBound returns the lowest bound of an exclusive hold, or the highest number.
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

// lowestResolved returns the lowest from of an exclusive hold on keys of spans, or on any without spans;
// the highest number if there is none.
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

// findConflict calls fn for the holds that a command meets which reads and writes keys of these spans, perhaps more
// than once for each, until fn returns true, and reports whether it did. A command may neither write what is
// held, nor read what is held exclusively.
func (ls *keyLocks) findConflict(reads, writes []keys.Span, fn func(*keyLock) bool) bool {
	return slices.ContainsFunc(writes, func(span keys.Span) bool {
		return ls.bySpan.Find(span, func(l lockedSpan) bool { return fn(l.keyLock) })
	}) || slices.ContainsFunc(reads, func(span keys.Span) bool {
		return ls.bySpan.Find(span, func(l lockedSpan) bool { return l.exclusively && fn(l.keyLock) })
	})
}

// conflictingIDs returns the ids of the holds that such a command meets.
func (ls *keyLocks) conflictingIDs(reads, writes []keys.Span) (ids []string) {
	ls.findConflict(reads, writes, func(l *keyLock) bool {
		ids = append(ids, l.id)
		return false
	})
	slices.Sort(ids)
	return slices.Compact(ids)
}
