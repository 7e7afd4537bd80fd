package keys

import (
	"slices"
	"testing"
)

func TestPrefixes(t *testing.T) {
	all := NewPrefixes(map[string]int{"a": 1, "ab": 2, "abc": 3, "ad": 4, "\xff": 5})
	for key, want := range map[string][]int{"": nil, "a": {1}, "abcd": {3, 2, 1}, "abd": {2, 1}, "ac": {1}, "ad": {4, 1}, "b": nil, "\xff\xff": {5}} {
		if got := slices.Collect(all.Of([]byte(key))); !slices.Equal(got, want) {
			t.Errorf("%q: got %v, want %v", key, got, want)
		}
	}
}
