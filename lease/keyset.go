package lease

import (
	"bytes"
	"slices"

	"github.com/tidwall/btree"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// keySet holds the keys of a lease. Most leases have one key, which is kept as it was
// given. The zero value is an empty set.
type keySet struct {
	// one holds a key, or nothing. It is not changed.
	//
	// Invariant: keys are never empty, and one is not in more.
	one []byte
	// more holds the other keys in order; nil if there are none.
	more *btree.BTreeG[[]byte]
}

func (s *keySet) len() int {
	n := 0
	if s.more != nil {
		n = s.more.Len()
	}
	if len(s.one) > 0 {
		n++
	}
	return n
}

// add puts key, which must not be changed any more, into the set.
func (s *keySet) add(key []byte) {
	if bytes.Equal(s.one, key) {
		return
	}
	if len(s.one) == 0 && s.more == nil {
		s.one = key
		return
	}
	if s.more == nil {
		s.more = btree.NewBTreeGOptions(func(a, b []byte) bool { return bytes.Compare(a, b) < 0 }, btree.Options{NoLocks: true})
	}
	s.more.Set(key)
}

func (s *keySet) remove(key []byte) {
	if bytes.Equal(s.one, key) {
		s.one = nil
		return
	}
	if s.more == nil {
		return
	}
	s.more.Delete(key)
	if s.more.Len() == 0 {
		s.more = nil
	}
}

// sorted returns copies of the keys in ascending order, nil for an empty or nil set.
func (s *keySet) sorted() [][]byte {
	if s == nil || s.len() == 0 {
		return nil
	}
	all := make([][]byte, 0, s.len())
	s.every(nil, func(key []byte) bool {
		all = append(all, bytes.Clone(key))
		return true
	})
	slices.SortFunc(all, bytes.Compare)
	return all
}

// every reports whether ok, which must not change them, holds for all keys outside except. It skips each span of
// except with one seek.
func (s *keySet) every(except keys.Set, ok func(key []byte) bool) bool {
	if len(s.one) > 0 && !except.Contains(s.one) && !ok(s.one) {
		return false
	}
	passed := true
	var from []byte
	for seek := s.more != nil; seek; {
		seek = false
		s.more.Ascend(from, func(key []byte) bool {
			if span, inside := except.Find(key); inside {
				from, seek = span.End, !span.Unbounded()
				return false
			}
			passed = ok(key)
			return passed
		})
	}
	return passed
}

// EveryExcept is Every for the keys outside a set. Its cost does not depend on the number of keys inside.
func (t *Table) EveryExcept(id int64, except keys.Set, ok func(key []byte) bool) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	attached := t.keysLocked(id)
	return attached == nil || attached.every(except, ok)
}

// Within reports whether all keys of lease id lie in a set.
func (t *Table) Within(id int64, set keys.Set) bool {
	return t.EveryExcept(id, set, func([]byte) bool { return false })
}
