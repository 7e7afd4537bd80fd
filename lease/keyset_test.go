package lease

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tidwall/btree"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// Older versions test each key against the permissions. Skipping spans must find the same keys.
func TestKeySetSkipsExactlyThePermittedKeys(t *testing.T) {
	random := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	key := func() []byte { return append([]byte{'a' + byte(random.IntN(8))}, make([]byte, random.IntN(3))...) }
	var s keySet
	for range 5000 {
		s.add(key())
		s.remove(key())
		var spans []keys.Span
		for range random.IntN(5) {
			spans = append(spans, keys.FromRange(key(), [][]byte{nil, {0}, key(), key()}[random.IntN(4)]))
		}
		permitted := keys.NewSet(spans...)
		var got [][]byte
		s.every(permitted, func(key []byte) bool {
			got = append(got, key)
			return true
		})
		slices.SortFunc(got, bytes.Compare)
		want := slices.DeleteFunc(s.sorted(), permitted.Contains)
		if within := s.every(permitted, func([]byte) bool { return false }); within != (len(want) == 0) || !slices.EqualFunc(got, want, bytes.Equal) {
			t.Fatalf("outside %q: got %q and within = %v, want %q", permitted, got, within, want)
		}
	}
}

func TestKeySetNeverScansItsKeys(t *testing.T) {
	comparisons := 0
	s := keySet{more: btree.NewBTreeG(func(a, b []byte) bool {
		comparisons++
		return bytes.Compare(a, b) < 0
	})}
	for i := range 10_000 {
		s.add(fmt.Appendf(nil, "%c/%d", "ax"[i%2], i))
	}
	comparisons = 0
	if s.add([]byte("a/new")); comparisons == 0 || comparisons > 100 {
		t.Errorf("adding a key took %d comparisons", comparisons)
	}
	comparisons = 0
	permitted := keys.NewSet(keys.FromRange([]byte("a"), []byte("b")), keys.FromRange([]byte("x"), []byte("y")))
	if within := s.every(permitted, func([]byte) bool { return false }); !within || comparisons > 100 {
		t.Errorf("within = %v after %d comparisons", within, comparisons)
	}
}
