package lease

import (
	"math/rand/v2"
	"testing"

	"pgregory.net/rapid"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// The map grows and shrinks across chunk and index sizes, and always agrees with a Go map.
func TestIDMapModel(t *testing.T) {
	testenv.Check(t, func(t *rapid.T) {
		r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		ids := rapid.SampledFrom([]int64{4, 50, 3 * chunkLen}).Draw(t, "ids")
		var m idMap[int]
		model := map[int64]int{}
		for _, puts := range []float64{0.9, 0.5, 0.02, 0.7} {
			for step := range 3 * int(ids) {
				id := r.Int64N(ids) - ids/2
				want, ok := model[id]
				if got := m.get(id); (got != nil) != ok || ok && *got != want {
					t.Fatalf("get(%d) = %v, want %d, %t", id, got, want, ok)
				}
				if r.Float64() >= puts {
					m.remove(id)
					delete(model, id)
					continue
				}
				v := m.put(id)
				if *v != want {
					t.Fatalf("put(%d) returned %d, want %d", id, *v, want)
				}
				*v, model[id] = step, step
			}
			seen := map[int64]bool{}
			for id, v := range m.all() {
				if want, ok := model[id]; !ok || *v != want || seen[id] {
					t.Fatalf("all yields %d=%d, want %d, %t, once", id, *v, want, ok)
				}
				seen[id] = true
			}
			if len(seen) != len(model) || m.len() != len(model) {
				t.Fatalf("all yields %d items and len is %d, want %d", len(seen), m.len(), len(model))
			}
		}
	})
}

func TestIDMapReleasesMemory(t *testing.T) {
	var m idMap[int]
	for id := range int64(10 * chunkLen) {
		m.put(id)
	}
	for id := range int64(10 * chunkLen) {
		m.remove(id)
	}
	if len(m.chunks) > 1 || len(m.slots) > minSlots {
		t.Errorf("an empty map keeps %d chunks and %d slots", len(m.chunks), len(m.slots))
	}
}
