package router

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/mvcc"
)

// countedWatchers counts the calls with which a merged watcher follows a shard.
type countedWatchers struct {
	shardWatchers

	calls *int
}

func (c countedWatchers) Poll() (mvcc.WatchBatch, bool, error) {
	*c.calls++
	return c.shardWatchers.Poll()
}

func (c countedWatchers) ProgressOf(id int64) (int64, bool) {
	*c.calls++
	return c.shardWatchers.ProgressOf(id)
}

func TestWatchersShareTheProgressOfAnIdleShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const watchers = 100
		s := newTestCluster(t, two, false)
		defer s.close(t)
		g, _ := s.NewWatchGroup().(*WatchGroup)
		defer g.Close()
		calls := 0
		for id := range int64(watchers) {
			g.Add(id, mvcc.WatchOptions{Key: []byte("a"), End: []byte{0}})
			idle := g.watches[id].merged.subWatchers[1].feed
			idle.group = countedWatchers{idle.group, &calls}
		}
		for range 3 {
			calls = 0
			if _, err := s.Put(t.Context(), put("a")); err != nil {
				t.Fatal(err)
			}
			for range watchers {
				batch(t, g)
			}
		}
		if calls > 10 {
			t.Errorf("one event for %d watchers took %d calls of the idle shard", watchers, calls)
		}
	})
}

// The watchers of fewer keys pass the key locks of transactions, which must not advance the watchers of the locked keys.
func TestQuietSubWatchersMissNoTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rounds = 100
		s := newTestCluster(t, two, false)
		defer s.close(t)
		var all sync.WaitGroup
		defer all.Wait()
		for _, w := range []struct {
			from, to string
			keys     int
		}{{"a", "zz", 5}, {"b", "zz", 4}, {"b", "z", 3}, {"b", "z", 3}} {
			g := s.NewWatchGroup()
			g.Add(1, mvcc.WatchOptions{Key: []byte(w.from), End: []byte(w.to)})
			all.Go(func() {
				defer g.Close()
				var revs []int64
				for len(revs) < rounds*w.keys {
					for _, e := range batch(t, g).Events {
						revs = append(revs, e.Kv.ModRevision)
					}
				}
				if !slices.IsSorted(revs) {
					t.Errorf("%+v got the revisions %v", w, revs)
				}
			})
		}
		for _, keys := range [][]string{{"a", "z"}, {"b"}, {"c"}, {"y"}} {
			r := new(pb.TxnRequest)
			for _, key := range keys {
				r.Success = append(r.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put(key)}})
			}
			all.Go(func() {
				for range rounds {
					if _, err := s.Txn(t.Context(), r); err != nil {
						t.Error(err)
					}
				}
			})
		}
	})
}
