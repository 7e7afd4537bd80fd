package usage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/test/peertest"
	"github.com/latchkey-db/latchkey/system"
)

var hour = Query{Window: time.Hour, Limit: 2}

// slowStore has one key, and a scan of it works for a second.
type slowStore struct{ scans atomic.Int32 }

func (s *slowStore) ScanSizes(_ keys.Span, visit func([]byte, int64, bool), pause func() error) error {
	defer s.scans.Add(-1)
	if s.scans.Add(1) > 1 {
		return errors.New("concurrent scans")
	}
	visit([]byte("a/b"), 7, true)
	for range 100 {
		time.Sleep(10 * time.Millisecond)
		if err := pause(); err != nil {
			return err
		}
	}
	return nil
}

// node returns a node that serves any shard, and has two in its map.
func node(id uint64) *Service {
	store := new(slowStore)
	return New(Config{
		Self: id, Nodes: func() map[uint64]string { return map[uint64]string{id: "self"} },
		Shards:   func() []Shard { return []Shard{{ID: 2, Nodes: []uint64{id}}, {ID: 3, Nodes: []uint64{id}}} },
		Replica:  func(uint64) (Store, bool) { return store, true },
		Settings: new(system.PlacementRecord).WithDefaults,
	})
}

func TestHeavyWritersSurviveAFlood(t *testing.T) {
	s := node(1)
	var wg sync.WaitGroup
	for w := range 4 {
		wg.Go(func() {
			for i := range 10_000 {
				if s.Writes.Record(fmt.Sprint(w, i), fmt.Appendf(nil, "%d-%-500d", w, i), 1, 500); i%10 == 0 {
					s.Writes.Record("heavy", []byte("/heavy/key"), 1, 10)
				}
			}
		})
	}
	wg.Wait()
	r, _ := s.collectWrites(t.Context(), hour)
	if top := r.Writes.Rows[0]; string(top.Name) != "/heavy/" || top.Count < 3500 || top.Count > 4000 ||
		string(r.Users.Rows[0].Name) != "heavy" || !r.Writes.Estimated || r.Writes.Count != 44_000 {
		t.Error(r)
	}
	user, key := strings.Repeat("u", 999), bytes.Repeat([]byte("k"), 999)
	if n := testing.AllocsPerRun(200, func() { key[0]++; s.Writes.Record(user, key, 1, 1) }); n != 0 {
		t.Errorf("a write allocates %v times", n)
	}
}

func TestWritesExpire(t *testing.T) {
	now := time.Now()
	r := newRecorder(now)
	for range 30 * 60 {
		now = now.Add(time.Minute)
		r.Record("u", []byte("a/b:c/d/e"), 1, 1)
		r.Record("v", []byte("z/b:c/d/e"), 1, 1)
		r.advance(now)
	}
	for i, tier := range tiers {
		got := r.recent(now, []byte("a/b:c/"), tier.keep)
		if want := int64(tier.keep.Minutes()); got.Writes.Count != want || got.WindowSeconds != 60*want || len(got.Users.Rows) != 1 ||
			len(r.buckets[i]) > int(tier.keep/tier.step)+1 {
			t.Errorf("%v: %v from %d buckets", tier.keep, got, len(r.buckets[i]))
		}
	}
}

func TestScansArePacedSerialAndCancellable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := node(1), time.Now()
		if r, err := s.Report(t.Context(), hour); err != nil || r.Live.Bytes != 14 || time.Since(began) != 8*time.Second {
			t.Errorf("%v, %v after %v", r, err, time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if r, err := s.Report(ctx, hour); err != nil || len(r.Warnings) != 2 || time.Since(began) > 10*time.Second {
			t.Errorf("cancelled: %v, %v after %v", r, err, time.Since(began))
		}
		running, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		go s.Run(running)
		if _, err := s.measure(t.Context(), request{}); !errors.Is(err, errStopped) {
			t.Errorf("during a shutdown: %v", err)
		}
	})
}

func TestReportNamesWhatIsMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := node(1)
		time.Sleep(time.Hour)
		restarted := node(4)
		s.c.Replica = func(uint64) (Store, bool) { return nil, false } // withdrawn
		s.c.Nodes = func() map[uint64]string { return map[uint64]string{1: "full", 2: "gone", 3: "frozen", 4: "restarted"} }
		s.c.Shards = func() []Shard { return []Shard{{ID: 2, Nodes: []uint64{1, 2, 3, 4}}, {ID: 3, Nodes: []uint64{2, 3}}} }
		s.c.Mesh = peertest.Mesh(func(ctx context.Context, node uint64, request []byte) ([]byte, error) {
			switch node {
			case 2:
				return nil, errors.New("connection refused")
			case 3:
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return peertest.Handle(ctx, restarted, request), nil
		})
		const want = `earlier writes through "restarted" are missing: it started 0s ago
the keys of shard 3 are missing: its nodes are down
the writes through "frozen" are missing: it does not respond
the writes through "gone" are missing: it does not respond`
		if r, err := s.Report(t.Context(), hour); err != nil || r.Live.Bytes != 7 || strings.Join(r.Warnings, "\n") != want {
			t.Error(r, err)
		}
	})
}

func TestReportFollowsAReshard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, store, split := node(1), new(slowStore), time.Now().Add(time.Second)
		after := s.c.Shards()
		s.c.Shards = func() []Shard {
			if time.Now().Before(split) {
				return []Shard{{ID: 9, Nodes: []uint64{1}}}
			}
			return after
		}
		s.c.Replica = func(id uint64) (Store, bool) {
			if time.Now().Before(split) != (id == 9) {
				return nil, false
			}
			return store, true
		}
		if r, err := s.Report(t.Context(), hour); err != nil || r.Live.Bytes != 14 || len(r.Warnings) != 0 {
			t.Error(r, err)
		}
	})
}
