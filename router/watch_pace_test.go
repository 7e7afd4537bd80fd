package router

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/admission/delivery"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/mvcc"
)

// Slow streams with watchers of several shards compete for a small budget. Each gets every event once, in order.
func TestPacedWatchersMissNothing(t *testing.T) {
	const writes, watchers = 150, 3
	for _, limit := range []int64{64 << 10, 6 << 20} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestCluster(t, two, false)
			defer s.close(t)
			budgets, seed := budget.NewSet(budget.Limits{Events: limit}), testenv.Seed(t)
			node := delivery.NewNode(budgets)
			var streams sync.WaitGroup
			for i := range uint64(4) {
				streams.Go(func() {
					stream, g := node.NewStream(budget.WithClient(t.Context(), budget.Client{Conn: fmt.Sprint(i / 2)}), nil), s.NewWatchGroup()
					defer stream.Close()
					defer g.Close()
					g.Pace(delivery.With(t.Context(), stream))
					for id := range int64(watchers) {
						g.Add(id, mvcc.WatchOptions{Key: []byte("a"), End: []byte{0}, Start: 1})
					}
					random := rand.New(rand.NewPCG(seed, i))
					for got := [watchers]int{}; got != [watchers]int{writes, writes, writes}; {
						b, size := batch(t, g), 0
						for _, e := range b.Events {
							if string(e.Kv.Key[1:]) != fmt.Sprint(got[b.ID]) {
								t.Errorf("got %s, want write %d", e.Kv.Key, got[b.ID])
								return
							}
							got[b.ID]++
							size += eventBytes(e)
						}
						stream.Send(size, func() error {
							time.Sleep(time.Duration(random.Uint64N(1+3*i)) * time.Millisecond)
							return nil
						})
					}
				})
			}
			random := rand.New(rand.NewPCG(seed, 99))
			for i := range writes {
				r := &pb.PutRequest{Key: fmt.Appendf(nil, "%c%d", "az"[random.IntN(2)], i), Value: make([]byte, 1<<random.IntN(17))}
				if _, err := s.Put(t.Context(), r); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Millisecond)
			}
			streams.Wait()
			for _, u := range budgets.Snapshot() {
				if u.Used != 0 {
					t.Errorf("left in use: %+v", u)
				}
			}
		})
	}
}

// A merged watcher above its share must not discard events that it cannot read again.
func TestSheddingKeepsCompactedEvents(t *testing.T) {
	for name, c := range map[string]struct {
		// writes has the keys of revisions 2 and up. Those of "z" are large.
		writes  string
		compact int64
	}{
		"in another piece":   {"aaaz", 4},
		"in the large piece": {"azaz", 5},
		"previous value":     {"zaz", 4},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newTestCluster(t, two, false)
				defer s.close(t)
				const limit = 1 << 20
				stream, g := delivery.NewNode(budget.NewSet(budget.Limits{Events: limit})).NewStream(t.Context(), nil), s.NewWatchGroup()
				defer stream.Close()
				defer g.Close()
				g.Pace(delivery.With(t.Context(), stream))
				g.Add(1, mvcc.WatchOptions{Key: []byte("a"), End: []byte{0}, PrevKV: true})
				for _, key := range c.writes {
					r := put(string(key))
					if key == 'z' {
						r.Value = make([]byte, 2*delivery.SmallBytes)
					}
					if _, err := s.Put(t.Context(), r); err != nil {
						t.Fatal(err)
					}
				}
				if _, err := s.Compact(t.Context(), &pb.CompactionRequest{Revision: c.compact, Physical: true}); err != nil {
					t.Fatal(err)
				}
				stream.Charge(limit, limit)
				for got := ""; got != c.writes; {
					b := batch(t, g)
					if b.CompactRev != 0 {
						t.Fatalf("compacted after %q", got)
					}
					for _, e := range b.Events {
						if got += string(e.Kv.Key); e.Kv.Version > 1 && e.PrevKv == nil {
							t.Errorf("no previous value at the end of %q", got)
						}
					}
				}
			})
		})
	}
}
