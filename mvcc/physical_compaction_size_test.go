package mvcc

import (
	"fmt"
	"testing"
)

func TestTombstonesAtTheCompactionRevisionDoNotCount(t *testing.T) {
	const keys = 300
	e := memEnv(t)
	rev := deleteMany(t, e, keys, "")
	wantSize := func(when string, want int64) {
		t.Helper()
		if got := e.s.Size(); got != want {
			t.Errorf("%s: %d bytes, want %d", when, got, want)
		}
	}
	mustSucceed(t, e.compact(rev))
	e.compactAllPhysically()
	wantSize("after the compaction", 0)

	g := e.s.NewGroup()
	defer g.Close()
	g.Add(1, WatchOptions{Key: []byte("p/"), End: []byte("p0"), Start: rev})
	if b, _, err := g.Poll(); err != nil || len(b.Events) != keys {
		t.Errorf("a watch from the compaction got %d events: %v", len(b.Events), err)
	}

	rev = e.put("p/1", "")
	live := e.s.state.Load().live
	mustSucceed(t, e.s.Reload())
	wantSize("after a reload", live)

	mustSucceed(t, e.compact(rev))
	for step, done := 0, false; !done; step++ {
		var err error
		done, err = e.s.CompactPhysically(20)
		mustSucceed(t, err)
		wantSize(fmt.Sprint("at step ", step, " of the next compaction"), live)
	}
	mustSucceed(t, e.s.Reload())
	wantSize("after another reload", live)
}
