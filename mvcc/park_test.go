package mvcc

import (
	"errors"
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// A transaction locks keys of a synced watcher. It commits, and history is compacted, before the watcher reads again.
// The watcher must miss no event. A second compaction may cancel it, like any watcher that does not read.
func TestCompactionBehindAHold(t *testing.T) {
	for _, compactions := range []int{1, 2} {
		for name, span := range map[string]keys.Span{"point": keys.Point([]byte("b")), "range": {Start: []byte("a"), End: []byte("d")}} {
			t.Run(fmt.Sprint(name, compactions), func(t *testing.T) {
				e := memEnv(t)
				e.put("b", "1")
				e.put("c", "1")
				g := e.s.NewGroup()
				defer g.Close()
				g.Add(1, WatchOptions{Key: span.Start, End: span.RangeEnd(), PrevKV: true})
				var rev int64
				held := keys.NewSet(keys.Point([]byte("b")))
				e.apply(func(w *Writer) {
					w.LockKeys("t", 0, nil, held)
				})
				e.put("c", "2")
				e.apply(func(w *Writer) {
					rev = w.Rev() + 1
					if err := w.Insert("t", rev, []OrderedOp{{Op: opPut("b", "2")}}); err != nil {
						t.Fatal(err)
					}
				})
				last := e.put("b", "3")
				want := []string{"b 2 1", "b 3 2"}
				if name == "range" {
					want = []string{"c 2 1", "b 2 1", "b 3 2"}
				}
				for range compactions {
					last = e.put("x", "")
					if err := e.compact(last); err != nil {
						t.Fatal(err)
					}
					for range 10 {
						if _, err := e.s.CompactPhysically(1000); err != nil {
							t.Fatal(err)
						}
					}
				}
				var got []string
				for {
					b, ok, err := g.Poll()
					if err != nil {
						t.Fatal(err)
					}
					if compactions > 1 {
						if !ok || b.CompactRev != last {
							t.Errorf("after two compactions: %v, %v", b, ok)
						}
						break
					}
					if !ok {
						break
					}
					if b.CompactRev != 0 {
						t.Fatalf("compacted at %d; the watcher had everything before", b.CompactRev)
					}
					for _, ev := range b.Events {
						got = append(got, described(ev))
					}
				}
				if compactions == 1 && fmt.Sprint(got) != fmt.Sprint(want) {
					t.Errorf("got %q, want %q", got, want)
				}
				// No history is pinned any more.
				e.compactAllPhysically()
				if !e.s.PhysicalCompactionDone(last) {
					t.Error("history is kept for a watcher that has read it")
				}
			})
		}
	}
}

// A watcher always has a locked key, so it never syncs. It misses nothing as long as it reads between compactions.
func TestCompactionsBehindHolds(t *testing.T) {
	e := memEnv(t)
	g := e.s.NewGroup()
	defer g.Close()
	g.Add(1, WatchOptions{Key: []byte("a"), End: []byte("k"), PrevKV: true})
	var got, want []string
	poll := func() {
		t.Helper()
		for {
			b, ok, err := g.Poll()
			if err != nil || b.CompactRev != 0 {
				t.Fatalf("compacted at %d, %v; the watcher has read all that it could", b.CompactRev, err)
			}
			if !ok {
				return
			}
			for _, ev := range b.Events {
				got = append(got, described(ev))
			}
		}
	}
	compact := func(rev int64) {
		t.Helper()
		if err := e.compact(rev); err != nil {
			t.Fatal(err)
		}
		for range 10 {
			if _, err := e.s.CompactPhysically(1000); err != nil {
				t.Fatal(err)
			}
		}
	}
	id := func(i int) string { return fmt.Sprint("b", i) } // of a transaction, and the key that it puts
	hold := func(i int) {
		e.apply(func(w *Writer) {
			w.LockKeys(id(i), 0, nil, keys.NewSet(keys.Point([]byte(id(i)))))
		})
	}
	const rounds = 5
	hold(0)
	for i := range rounds {
		poll()
		bound := e.put("c", fmt.Sprint(i))
		hold(i + 1)
		e.apply(func(w *Writer) {
			if err := w.Insert(id(i), w.Rev()+1, []OrderedOp{{Op: opPut(id(i), "1")}}); err != nil {
				t.Fatal(err)
			}
		})
		compact(bound)
		want = append(want, fmt.Sprintf("c %d %s", i, []string{"", fmt.Sprint(i - 1)}[min(i, 1)]), id(i)+" 1 ")
	}
	poll()
	e.apply(func(w *Writer) {
		w.Release(id(rounds))
	})
	poll()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %q, want %q", got, want)
	}
	last := e.put("x", "")
	compact(last)
	if !e.s.PhysicalCompactionDone(last) {
		t.Error("history is kept for a watcher that has read it")
	}
}

// While a watcher reads history without the hub's mutex, the transaction that it waits for commits and history is
// compacted at that revision. The event survives the compaction, but its PrevKv exists only in the pinned history.
func TestCompactionAtTheNextEventOfAWatcher(t *testing.T) {
	e := memEnv(t)
	rev := e.put("b", "1") + 1
	g := e.s.NewGroup()
	defer g.Close()
	g.Add(1, WatchOptions{Key: []byte("b"), PrevKV: true})
	e.apply(func(w *Writer) {
		w.LockKeys("t", 0, nil, keys.NewSet(keys.Point([]byte("b"))))
	})
	e.apply(func(w *Writer) {
		if err := errors.Join(w.Insert("t", rev, []OrderedOp{{Op: opPut("b", "2")}}), w.Compact(rev)); err != nil {
			t.Fatal(err)
		}
	})
	// Simulate Poll after it has read up to the key lock.
	e.s.hub.mu.Lock()
	g.watchers[1].pinHistoryLocked(e.s.state.Load())
	e.s.hub.mu.Unlock()
	b, ok, err := g.Poll()
	if err != nil || !ok || len(b.Events) != 1 || described(b.Events[0]) != "b 2 1" {
		t.Errorf("%v, %v, %v; want the put with the value before", b, ok, err)
	}
}

// described returns key, value and previous value of an event.
func described(e *mvccpb.Event) string {
	return fmt.Sprintf("%s %s %s", e.Kv.Key, e.Kv.Value, e.GetPrevKv().GetValue())
}

// A key lock's bound can be above the resolved revision while earlier commands are in flight. Their changes must reach
// parked watchers before the lock is released, and before any progress notification that covers them.
func TestWatchersBelowTheBoundOfAHold(t *testing.T) {
	e := memEnv(t)
	e.put("a", "1")
	g := e.s.NewGroup()
	defer g.Close()
	g.Add(1, WatchOptions{Key: []byte("a"), End: []byte("d")})
	e.apply(func(w *Writer) {
		w.LockKeys("t", 4, nil, keys.NewSet(keys.Point([]byte("a"))))
	})
	if _, ok, err := g.Poll(); ok || err != nil {
		t.Fatalf("an event: %v, %v", ok, err)
	}
	rev := e.put("b", "1")
	e.s.Resolve(4)
	if got, ok := g.Progress(); ok && got >= rev {
		t.Errorf("progress %d before the event at %d", got, rev)
	}
	b, ok, err := g.Poll()
	if err != nil || !ok || len(b.Events) != 1 || string(b.Events[0].Kv.Key) != "b" {
		t.Fatalf("%v, %v, %v", b, ok, err)
	}
	if _, ok, err = g.Poll(); ok || err != nil {
		t.Fatalf("an event: %v, %v", ok, err)
	}
	if got, ok := g.Progress(); !ok || got != 4 {
		t.Errorf("progress %d, %v; want that of the hold's bound", got, ok)
	}
}

// A key lock keeps one watcher's resolved revision below another's start. The group reports no progress until the lock
// is released, and is woken then.
func TestProgressWaitsForHolds(t *testing.T) {
	e := memEnv(t)
	e.put("a", "1")
	e.apply(func(w *Writer) {
		w.LockKeys("t", 2, nil, keys.NewSet(keys.Point([]byte("x"))))
	})
	rev := e.put("b", "1")
	g := e.s.NewGroup()
	defer g.Close()
	g.Add(1, WatchOptions{Key: []byte("x"), Start: rev})
	g.Add(2, WatchOptions{Key: []byte("c"), Start: rev})
	for b, ok, err := g.Poll(); ok || err != nil; b, ok, err = g.Poll() {
		t.Fatalf("%v, %v", b, err)
	}
	if _, ok := g.Progress(); ok || !g.Held() {
		t.Fatalf("progress %v, held %v", ok, g.Held())
	}
	select {
	case <-g.Ready(): // it was just added
	default:
	}
	e.apply(func(w *Writer) {
		w.Release("t")
	})
	select {
	case <-g.Ready():
	default:
		t.Error("the group is not woken")
	}
	for b, ok, err := g.Poll(); ok || err != nil; b, ok, err = g.Poll() {
		t.Fatalf("%v, %v", b, err)
	}
	if got, ok := g.Progress(); !ok || got != rev || g.Held() {
		t.Errorf("progress %d, %v, held %v, want %d", got, ok, g.Held(), rev)
	}
}
