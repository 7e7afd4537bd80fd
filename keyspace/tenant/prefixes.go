package tenant

import (
	"iter"
	"maps"
	"slices"
	"sort"
	"strings"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// prefixes finds the values of all prefixes of a key. It is immutable, and ordered by prefix.
type prefixes[V any] []prefixEntry[V]

type prefixEntry[V any] struct {
	prefix string
	value  V
	// parent is the position of the longest other prefix of prefix, or -1.
	parent int
}

func newPrefixes[V any](values map[string]V) (all prefixes[V]) {
	for i, prefix := range slices.Sorted(maps.Keys(values)) {
		parent := i - 1
		for parent >= 0 && !strings.HasPrefix(prefix, all[parent].prefix) {
			parent = all[parent].parent
		}
		all = append(all, prefixEntry[V]{prefix, values[prefix], parent})
	}
	return all
}

// of yields the values of a key's prefixes, longest first.
func (all prefixes[V]) of(key []byte) iter.Seq[V] {
	return func(yield func(V) bool) {
		// Every prefix of key is also a prefix of the last entry that is not above key.
		for i := sort.Search(len(all), func(i int) bool { return all[i].prefix > string(key) }) - 1; i >= 0; i = all[i].parent {
			if p := all[i].prefix; len(key) >= len(p) && string(key[:len(p)]) == p && !yield(all[i].value) {
				return
			}
		}
	}
}

func spanOf(prefix []byte) keys.Span { return keys.Span{Start: prefix, End: keys.PrefixEnd(prefix)} }
