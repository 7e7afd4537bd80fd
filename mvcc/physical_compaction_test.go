package mvcc

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// churn changes some keys in turn, and compacts the older half of the changes. Every other change of a lock deletes it.
func (e *env) churn(keys, changesPerKey int, locks bool) {
	var half int64
	for round := range changesPerKey {
		e.apply(func(w *Writer) {
			for i := range keys {
				var err error
				if key := fmt.Appendf(nil, "churn/%08d/16ec7eeac22dd9e6", i); locks && round%2 == 1 {
					_, err = w.DeleteRange(&pb.DeleteRangeRequest{Key: key}, Opts{})
				} else {
					_, err = w.Put(&pb.PutRequest{Key: key, Value: fmt.Appendf(nil, "%100d", w.Rev())}, Opts{})
				}
				if err != nil {
					e.t.Fatalf("change a key: %v", err)
				}
			}
			if round < changesPerKey/2 {
				half = w.Rev()
			}
		})
	}
	e.compact(half)
}

func TestPhysicalCompactionSkipsDeletedVersionsCheaply(t *testing.T) {
	const keys, changesPerKey = 64, 2000
	for _, name := range []string{"updates", "locks"} {
		t.Run(name, func(t *testing.T) {
			e := &env{t: t, fs: vfs.NewMem(), memTable: 128 << 20}
			e.open()
			defer e.close()
			e.churn(keys, changesPerKey, name == "locks")
			for e.s.Stats().PhysicallyCompacted < keys*(changesPerKey/2-20) {
				if _, err := e.s.CompactPhysically(keys); err != nil {
					t.Fatal(err)
				}
			}
			r := newCompactionPass(e.s, e.s.compactor.next, e.s.compactor.bound)
			defer r.Close()
			if err := r.collect(r.parts[0], 4*keys); err != nil {
				t.Fatal(err)
			}
			slices.SortFunc(r.keys, func(a, b changedKey) int { return cmp.Compare(a.key, b.key) })
			iter, err := e.db.NewIter(e.s.layout.versionBounds())
			if err != nil {
				t.Fatal(err)
			}
			defer iter.Close()
			err = r.visit(iter, 4*keys)
			if steps := iter.Stats().InternalStats.PointCount; err != nil || steps > 2*changesPerKey || r.parts[0].versions != 4*keys {
				t.Errorf("removed %d versions in %d steps: %v", r.parts[0].versions, steps, err)
			}
		})
	}
}

// BenchmarkPhysicalCompaction sweeps half a million changes.
func BenchmarkPhysicalCompaction(b *testing.B) {
	for name, keys := range map[string]int{"locks": 2048, "updates": 1 << 17} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				e := &env{t: b, fs: vfs.NewMem(), memTable: 8 << 20, cache: 64 << 20}
				e.open()
				e.churn(keys, 1<<20/keys, name == "locks")
				b.StartTimer()
				for done := false; !done; {
					var err error
					if done, err = e.s.CompactPhysically(32768); err != nil {
						b.Fatal(err)
					}
				}
				e.close()
			}
		})
	}
}
