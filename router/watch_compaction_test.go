package router

import (
	"testing"
	"testing/synctest"

	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/system"
)

func TestWatchFromACompactedRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestCluster(t, two, false)
		defer s.close(t)
		write := func(key string) int64 {
			resp, err := s.Put(t.Context(), put(key))
			if err != nil {
				t.Fatal(err)
			}
			return resp.Header.Revision
		}
		write("a")
		start := write("b")
		write("b")
		compacted, changed := write("z"), write("a")
		state := *s.system.State()
		state.Order.Compacted = compacted
		check := func(when string) {
			for name, c := range map[string]struct {
				key, end string
				cluster  system.ClusterRecord
				passes   bool
			}{
				"an unchanged key":     {key: "a", passes: true},
				"a changed key":        {key: "b"},
				"a range":              {key: "a", end: "a0"},
				"from after a restore": {key: "a", cluster: system.ClusterRecord{FirstRevision: start}, passes: true},
				"across a restore":     {key: "a", cluster: system.ClusterRecord{FirstRevision: start + 1}},
				"across a rollback":    {key: "a", cluster: system.ClusterRecord{Rollback: system.RollbackRecord{Revision: start + 1}}},
			} {
				state.Cluster.FirstRevision, state.Cluster.Rollback = c.cluster.FirstRevision, c.cluster.Rollback
				s.system = fixedSystem{state}
				g := s.NewWatchGroup()
				g.Add(1, mvcc.WatchOptions{Key: []byte(c.key), End: []byte(c.end), Start: start})
				b := batch(t, g)
				g.Close()
				if c.passes && (len(b.Events) != 1 || b.Events[0].Kv.ModRevision != changed) || !c.passes && (b.CompactRev != compacted || len(b.Events) > 0) {
					t.Errorf("%s, %s: got %+v", name, when, b)
				}
			}
		}
		check("before the shard has applied the compaction")
		if err := s.CompactTo(t.Context(), compacted); err != nil {
			t.Fatal(err)
		}
		check("afterwards")
	})
}
