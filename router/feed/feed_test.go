package feed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/admission/delivery"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/provider"
)

// rig is a feed that is connected directly to sources of one store.
type rig struct {
	t     *testing.T
	db    *pebble.DB
	store *mvcc.Store
	feed  *Feed
	// budgets, node and cache are the provider's.
	budgets *budget.Set
	node    *delivery.Node
	cache   mvcc.HistoryCache
	sources []*Source
	// lose decides whether the response to a call is lost; sent counts the bytes of responses.
	lose func() bool
	sent atomic.Int64
}

type noLeases struct{}

func (noLeases) Exists(int64) bool    { return false }
func (noLeases) Attach(int64, []byte) {}
func (noLeases) Detach(int64, []byte) {}

func withRig(t *testing.T, lose func() bool, fn func(r *rig)) {
	t.Helper()
	// Pebble pools channels, which must not pass from one bubble to the next. Two collections empty a pool.
	runtime.GC()
	runtime.GC()
	synctest.Test(t, func(t *testing.T) {
		db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem(), DisableWAL: true})
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		r := &rig{t: t, db: db, lose: lose, budgets: budget.NewSet(budget.Limits{CPU: 1})}
		r.node = delivery.NewNode(r.budgets)
		defer func() {
			for _, s := range r.sources {
				s.Close()
			}
		}()
		if r.store, err = mvcc.Open(db, []byte("p")); err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		r.feed = New(Config{Connect: r.connect, Heartbeat: time.Second, Go: func(fn func(context.Context)) error {
			wg.Go(func() { fn(ctx) })
			return nil
		}})
		fn(r)
	})
}

func (r *rig) connect(context.Context) (Conn, error) {
	source := NewSource(r.store, r.node, &r.cache, func(rev int64) { go r.store.Resolve(rev) })
	r.sources = append(r.sources, source)
	return func(ctx context.Context, q *provider.Query) (a *provider.Answer, err error) {
		a = &provider.Answer{Session: 1}
		if c := q.GetFeedChange(); c != nil {
			source.Change(c)
		} else {
			a.Frame, err = source.Next(ctx, time.Second)
		}
		r.sent.Add(int64(proto.Size(a)))
		if r.lose != nil && r.lose() {
			return nil, errors.New("lost")
		}
		return a, err
	}, nil
}

func (r *rig) write(fn func(w *mvcc.Writer) error) {
	r.t.Helper()
	b := r.db.NewBatch()
	w := r.store.NewWriter(b, noLeases{})
	if err := errors.Join(fn(w), w.Finish(), b.Commit(pebble.NoSync)); err != nil {
		r.t.Fatal(err)
	}
	w.Publish()
}

func (r *rig) put(key string, size int) {
	r.t.Helper()
	r.write(func(w *mvcc.Writer) error {
		_, err := w.Put(&pb.PutRequest{Key: []byte(key), Value: bytes.Repeat([]byte("v"), size)}, mvcc.Opts{})
		return err
	})
}

func (r *rig) watch(key string) *Group {
	g := r.feed.NewGroup(func() {})
	g.Add(1, mvcc.WatchOptions{Key: []byte(key), After: r.store.Rev()})
	synctest.Wait()
	return g
}

// hears polls a group until it has had the versions up to last of its key, each once and in order.
func (r *rig) hears(g *Group, first, last int64) {
	r.t.Helper()
	for deadline := time.Now().Add(time.Minute); first <= last; {
		b, ok, _ := g.Poll()
		if !ok {
			if time.Sleep(time.Millisecond); time.Now().After(deadline) {
				r.t.Fatalf("version %d never came", first)
			}
		}
		for _, e := range b.Events {
			if e.Kv.Version != first {
				r.t.Fatalf("got version %d, want %d", e.Kv.Version, first)
			}
			first++
		}
	}
}

func TestLostResponsesLeaveNoGap(t *testing.T) {
	var mu sync.Mutex
	rnd := rand.New(rand.NewPCG(testenv.Seed(t), 1))
	lose := func() bool {
		mu.Lock()
		defer mu.Unlock()
		return rnd.IntN(4) == 0
	}
	withRig(t, lose, func(r *rig) {
		a, b := r.watch("a"), r.watch("b")
		for range 200 {
			r.put("a", 1)
			r.put("b", 1)
			time.Sleep(2 * time.Millisecond)
		}
		r.hears(a, 1, 200)
		r.hears(b, 1, 200)
	})
}

func TestSlowWatcherIsBoundedAndDelaysNoOther(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		const puts, size = 100, 100 << 10
		slow, fast := r.watch("a"), r.watch("a")
		for version := int64(1); version <= puts; version++ {
			r.put("a", size)
			r.hears(fast, version, version)
		}
		if queued := slow.watchers[1].bytes; queued > maxQueuedBytes+2*size {
			r.t.Errorf("%d bytes are queued", queued)
		}
		if slow.Await(r.store.Rev()) || !fast.Await(r.store.Rev()) {
			r.t.Error("only the fast watcher should have reached the store's revision")
		}
		r.hears(slow, 1, puts)
	})
}

// Each watcher stays below its own limit, and together they exceed that of the group.
func TestSlowGroupIsBounded(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		const watchers, versions, size = 30, 2, 512 << 10
		g := r.feed.NewGroup(func() {})
		watch := func(id int64) { g.Add(id, mvcc.WatchOptions{Key: fmt.Append(nil, id), After: 1}) }
		for id := range int64(watchers - 1) {
			watch(id)
		}
		for range versions {
			for id := range watchers {
				r.put(fmt.Sprint(id), size)
				synctest.Wait()
			}
		}
		watch(watchers - 1)
		synctest.Wait()
		if sent := r.sent.Load(); sent > maxGroupBytes+2*maxFrameBytes {
			r.t.Errorf("%d bytes were sent to a group that takes none", sent)
		}
		heard := make(map[int64]int64)
		for b, ok, _ := g.Poll(); ok; b, ok, _ = g.Poll() {
			for _, e := range b.Events {
				if heard[b.ID]++; e.Kv.Version != heard[b.ID] {
					r.t.Fatalf("watcher %d got version %d, want %d", b.ID, e.Kv.Version, heard[b.ID])
				}
			}
			synctest.Wait()
		}
		for id := range int64(watchers) {
			if heard[id] != versions {
				r.t.Errorf("watcher %d got %d of %d versions", id, heard[id], versions)
			}
		}
	})
}

func TestRemovingSlowWatchersResumesTheirGroup(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		const watchers = maxGroupBytes/maxFrameBytes + 1
		g := r.watch("quiet")
		for id := int64(2); id < 2+watchers; id++ {
			g.Add(id, mvcc.WatchOptions{Key: fmt.Append(nil, id), After: r.store.Rev()})
			r.put(fmt.Sprint(id), maxFrameBytes)
			synctest.Wait()
		}
		r.put("quiet", 1)
		for id := int64(2); id < 2+watchers; id++ {
			g.Remove(id)
		}
		r.hears(g, 1, 1)
	})
}

func TestSharedEventCountsOnceForItsGroup(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		g := r.feed.NewGroup(func() {})
		for id := range int64(100) {
			g.Add(id, mvcc.WatchOptions{Key: []byte("a"), After: r.store.Rev()})
		}
		for range 3 {
			synctest.Wait()
			r.put("a", maxGroupBytes/50)
		}
		g.Await(r.store.Rev())
		synctest.Wait()
		if !g.Await(r.store.Rev()) {
			r.t.Error("the group was paused")
		}
	})
}

func TestWatchersShareEvents(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		const size = 100 << 10
		groups := make([]*Group, 100)
		for i := range groups {
			groups[i] = r.watch("a")
		}
		r.put("a", size)
		for _, g := range groups {
			r.hears(g, 1, 1)
		}
		if sent := r.sent.Load(); sent > 2*size {
			r.t.Errorf("%d bytes were sent for one event", sent)
		}
	})
}

func TestLockedKeyHoldsBackOnlyItsWatcher(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		locked, free := r.watch("a"), r.watch("b")
		r.write(func(w *mvcc.Writer) error {
			w.LockKeys("txn", 2, nil, keys.NewSet(keys.Point([]byte("a"))))
			return nil
		})
		reached := func(g *Group) bool {
			g.Await(10)
			synctest.Wait()
			return g.Await(10)
		}
		if reached(locked) || !reached(free) {
			r.t.Fatal("only the watcher of the free key should have progressed")
		}
		r.write(func(w *mvcc.Writer) error {
			w.Release("txn")
			return nil
		})
		if !reached(locked) {
			r.t.Error("no progress after the release")
		}
	})
}

func TestWatcherFromTheFutureReportsNoProgress(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		g := r.feed.NewGroup(func() {})
		g.Add(1, mvcc.WatchOptions{Key: []byte("a"), Start: 3})
		r.put("a", 1)
		time.Sleep(2 * time.Second)
		if rev, ok := g.ProgressOf(1); ok {
			r.t.Errorf("progress %d before the start", rev)
		}
		r.put("a", 1)
		r.hears(g, 2, 2)
	})
}
