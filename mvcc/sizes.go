package mvcc

import "github.com/latchkey-db/latchkey/internal/base/keys"

// SizeObserver receives the effect of one change: on the number of current keys, on the total length of the
// current keys and values, and on the logical size of the history. The apply goroutine calls it before
// it publishes the change.
type SizeObserver func(key []byte, count, length, history int64)

// ObserveSizes replaces the store's observer; nil removes it. Call it between batches to observe only whole ones.
// Reload removes the observer, because it replaces the content without reporting individual changes.
func (s *Store) ObserveSizes(o SizeObserver) {
	if o == nil {
		s.sizes.Store(nil)
	} else {
		s.sizes.Store(&o)
	}
}

// SizesObserved reports whether the store has an observer.
func (s *Store) SizesObserved() bool { return s.sizes.Load() != nil }

// changed notifies the observer of a version that supersedes old, which may be nil.
func (o SizeObserver) changed(it, old *item) {
	var count, length, history int64
	if old != nil {
		count, length, history = -1, versionOverhead-old.bytes(), old.bytes()
	}
	if it.dead {
		history += it.bytes()
	} else {
		count, length = count+1, length+it.bytes()-versionOverhead
	}
	o(it.key(), count, length, history)
}

// SizeOf returns the number of current keys in a span, and the total length of these keys and their values.
// It visits each key, in memory.
func (v *View) SizeOf(span keys.Span) (count, length int64) {
	v.ascend(span, func(it *item) bool {
		count, length = count+1, length+it.bytes()-versionOverhead
		return true
	})
	return count, length
}
