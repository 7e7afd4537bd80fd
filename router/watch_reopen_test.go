package router

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/fixedlayout"
	"github.com/latchkey-db/latchkey/mvcc"
)

// A merged watcher buffers one shard's event while another shard has an older write in flight. If its shards are
// replaced meanwhile, it must resume at the buffered event, not after it.
func TestReopenedWatcherKeepsBufferedEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestCluster(t, two, false)
		defer s.close(t)
		g, _ := s.NewWatchGroup().(*WatchGroup)
		defer g.Close()
		g.Add(1, mvcc.WatchOptions{Key: []byte("a"), End: []byte{0}})
		var got []string
		drain := func() {
			t.Helper()
			for deadline := time.After(time.Second); ; {
				b, ok, err := g.Poll()
				if err != nil {
					t.Fatal(err)
				}
				for _, e := range b.Events {
					got = append(got, string(e.Kv.Key))
				}
				if ok {
					continue
				}
				select {
				case <-g.Ready():
				case <-deadline:
					return
				}
			}
		}
		_, finish := s.putInFlight(t, "z")
		defer finish()
		if _, err := s.Put(t.Context(), put("a")); err != nil {
			t.Fatal(err)
		}
		drain()
		if len(got) > 0 {
			t.Fatalf("got the events of %q before an older write's", got)
		}
		before := g.watches[1].merged
		if len(before.subWatchers[0].buffered) != 1 {
			t.Fatal("the event is not buffered")
		}

		// A routing without a predecessor has new handles for all shards, as after a replica move.
		s.current.Store(nil)
		s.replicas.(*fixedlayout.Replicas).Republish()
		if drain(); g.watches[1].merged == before {
			t.Fatal("the watcher was not reopened")
		}
		finish()
		if drain(); !slices.Equal(got, []string{"z", "a"}) {
			t.Errorf("got the events of %q, want z and a", got)
		}
	})
}
