package keys

import (
	"iter"
	"maps"
	"slices"
	"sort"
	"strconv"
	"strings"
)

// Prefixes finds the values of all prefixes of a key. It is immutable, and its zero value is empty.
type Prefixes[V any] struct {
	// entries are ordered by prefix.
	entries []prefixEntry[V]
}

type prefixEntry[V any] struct {
	prefix string
	value  V
	// parent is the position of the longest other prefix of prefix, or -1.
	parent int
}

// NewPrefixes indexes values by their prefixes.
func NewPrefixes[V any](values map[string]V) Prefixes[V] {
	var all []prefixEntry[V]
	for i, prefix := range slices.Sorted(maps.Keys(values)) {
		parent := i - 1
		for parent >= 0 && !strings.HasPrefix(prefix, all[parent].prefix) {
			parent = all[parent].parent
		}
		all = append(all, prefixEntry[V]{prefix, values[prefix], parent})
	}
	return Prefixes[V]{all}
}

// Of yields the values of a key's prefixes, longest first.
func (p Prefixes[V]) Of[K string | []byte](key K) iter.Seq[V] {
	all := p.entries
	return func(yield func(V) bool) {
		// Every prefix of key is also a prefix of the last entry that is not above key.
		for i := sort.Search(len(all), func(i int) bool { return all[i].prefix > string(key) }) - 1; i >= 0; i = all[i].parent {
			if prefix := all[i].prefix; len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix && !yield(all[i].value) {
				return
			}
		}
	}
}

// Longest returns the value of a key's longest prefix, or the zero value.
func (p Prefixes[V]) Longest(key string) (value V) {
	for value = range p.Of(key) {
		break
	}
	return value
}

// Label returns a prefix as valid UTF-8, with Go's escapes. Different prefixes have different labels.
func Label(prefix []byte) string {
	quoted := strconv.Quote(string(prefix))
	return quoted[1 : len(quoted)-1]
}
