package delta

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newDB(t *testing.T) *pebble.DB {
	t.Helper()
	db, err := pebble.Open("db", &pebble.Options{FS: vfs.NewMem()})
	check(t, err)
	t.Cleanup(func() { check(t, db.Close()) })
	return db
}

func load(t *testing.T, db *pebble.DB, tag byte) (*Records, map[string][]byte) {
	t.Helper()
	r, values, err := Load(db, []byte("r/"), tag)
	check(t, err)
	return r, values
}

// finish commits a batch, and returns how many keys it wrote or deleted.
func finish(t *testing.T, db *pebble.DB, r *Records, allowDeltas bool) int {
	t.Helper()
	b := db.NewBatch()
	check(t, r.Finish(b, allowDeltas))
	n := int(b.Count())
	check(t, errors.Join(b.Commit(pebble.NoSync), b.Close()))
	return n
}

// After each batch Load returns what a map has, whenever deltas were merged and the owner started again.
func TestAgainstAMap(t *testing.T) {
	for _, tc := range []struct {
		name string
		// One batch in forbidEvery allows no deltas.
		maxValue, forbidEvery int
	}{
		{"no deltas", 20, 1},
		{"now and then", 20, 5},
		{"many deltas", 20, 1 << 30},
		{"large deltas", maxBytes / 16, 1 << 30},
	} {
		t.Run(tc.name, func(t *testing.T) {
			db, rng := newDB(t), rand.New(rand.NewPCG(1, 2))
			other, _ := load(t, db, 'u')
			other.Set([]byte("1"), []byte("another owner's"))
			finish(t, db, other, true)
			r, want := load(t, db, 't')
			for batch := range 5 * maxDeltas {
				for range rng.IntN(6) {
					key := fmt.Append(nil, rng.IntN(20))
					if rng.IntN(2) == 0 {
						r.Delete(key)
						delete(want, string(key))
					} else {
						want[string(key)] = bytes.Repeat([]byte{byte(batch)}, 1+rng.IntN(tc.maxValue))
						r.Set(key, want[string(key)])
					}
				}
				allow := rng.IntN(tc.forbidEvery) > 0
				finish(t, db, r, allow)
				again, got := load(t, db, 't')
				if !maps.EqualFunc(got, want, bytes.Equal) {
					t.Fatalf("batch %d: %.4x, want %.4x", batch, got, want)
				}
				if again.deltas > maxDeltas || again.written > maxBytes || !allow && again.deltas > 0 {
					t.Fatalf("batch %d, which allowed deltas (%v), left %d of %d bytes", batch, allow, again.deltas, again.written)
				}
				if rng.IntN(10) == 0 {
					r = again
				}
			}
			if _, got := load(t, db, 'u'); len(got) != 1 {
				t.Errorf("the other owner has %q", got)
			}
		})
	}
}

// Records that come and go between two merges never get keys, and a batch without changes writes nothing.
func TestKeysWritten(t *testing.T) {
	db := newDB(t)
	r, _ := load(t, db, 't')
	for i := range 100 {
		r.Set(fmt.Append(nil, i), []byte("v"))
	}
	set, idle := finish(t, db, r, true), finish(t, db, r, true)
	for i := range 100 {
		r.Delete(fmt.Append(nil, i))
	}
	if merged := finish(t, db, r, false); set != 1 || idle != 0 || merged != 1 {
		t.Errorf("the batches had %d, %d and %d keys, want 1, 0 and 1", set, idle, merged)
	}
}

func TestBrokenDeltasAreRefused(t *testing.T) {
	for name, stored := range map[string][2]string{
		"the first is missing": {"r/dt\x01", "\x01k\x01v"},
		"no number":            {"r/dt", "\x01k\x01v"},
		"short key":            {"r/dt\x00", "\x02k"},
		"no value":             {"r/dt\x00", "\x01k"},
		"short value":          {"r/dt\x00", "\x01k\x02v"},
	} {
		db := newDB(t)
		check(t, db.Set([]byte(stored[0]), []byte(stored[1]), pebble.NoSync))
		if _, values, err := Load(db, []byte("r/"), 't'); err == nil {
			t.Errorf("%s: loaded %q", name, values)
		}
	}
}
