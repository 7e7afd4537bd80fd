package mvcc

import (
	"slices"
	"testing"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// A transaction can commit below the store's revision. So a watcher of a locked key must get no later event until then,
// even of its other keys.
func TestWatcherStopsAtAKeyLock(t *testing.T) {
	e := memEnv(t)
	g := e.s.NewGroup()
	defer g.Close()
	g.Add(1, WatchOptions{Key: []byte("a"), End: []byte("d")})
	poll := func() (got []string) {
		t.Helper()
		for {
			b, ok, err := g.Poll()
			if err != nil {
				t.Fatal(err)
			}
			if !ok {
				return got
			}
			for _, ev := range b.Events {
				got = append(got, string(ev.Kv.Key))
			}
		}
	}
	var rev int64
	e.apply(func(w *Writer) {
		w.LockKeys("t", 0, nil, keys.NewSet(keys.Point([]byte("b"))))
		rev = w.Rev() + 1
		w.Reach(rev)
	})
	if later := e.put("c", "1"); later <= rev {
		t.Fatalf("the put has revision %d, want one above %d", later, rev)
	}
	if got := poll(); len(got) > 0 {
		t.Errorf("got the events of %q before the commit", got)
	}
	e.apply(func(w *Writer) {
		if err := w.Insert("t", rev, []OrderedOp{{Op: opPut("b", "1")}}); err != nil {
			t.Fatal(err)
		}
	})
	if got := poll(); !slices.Equal(got, []string{"b", "c"}) {
		t.Errorf("got the events of %q after the commit, want b and c", got)
	}
}

// A write conflicts with any key lock, and a read with an exclusive one.
func TestKeyLockConflicts(t *testing.T) {
	e := memEnv(t)
	point := func(key string) []keys.Span { return []keys.Span{keys.Point([]byte(key))} }
	e.apply(func(w *Writer) {
		w.LockKeys("t", 0, keys.NewSet(point("shared")...), keys.NewSet(point("exclusive")...))
		for key, want := range map[string]struct{ read, write bool }{"free": {}, "shared": {false, true}, "exclusive": {true, true}} {
			if read, write := w.Meets(point(key), nil), w.Meets(nil, point(key)); read != want.read || write != want.write {
				t.Errorf("%s key: a read conflicts: %t, a write: %t; want %+v", key, read, write, want)
			}
		}
	})
}
