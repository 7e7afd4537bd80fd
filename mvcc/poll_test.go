package mvcc

import (
	"fmt"
	"math"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"pgregory.net/rapid"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// manualPacer runs steps when the test says so.
type manualPacer struct {
	limit, bytes, memory, untaken int
	steps                         []func(bool) (int, bool)
	small                         bool
	// yield, unless nil, replaces Yield.
	yield func(bytes int) bool
}

func (p *manualPacer) Admit(bytes int) bool                 { return p.bytes+bytes <= p.limit }
func (p *manualPacer) Charge(bytes, memory int)             { p.bytes, p.memory = p.bytes+bytes, p.memory+memory }
func (p *manualPacer) Schedule(step func(bool) (int, bool)) { p.steps = append(p.steps, step) }
func (p *manualPacer) Roomy() bool                          { return !p.small }
func (p *manualPacer) Yield(bytes int, _ func() bool) bool  { return p.yield == nil || p.yield(bytes) }
func (p *manualPacer) Recheck()                             {}
func (p *manualPacer) Taken()                               { p.untaken-- }

// step runs the next step and reports whether there was one.
func (p *manualPacer) step() bool {
	if len(p.steps) == 0 {
		return false
	}
	step := p.steps[0]
	p.steps = p.steps[1:]
	bytes, ok := step(p.small)
	if !ok {
		bytes, _ = step(false)
	}
	if bytes > 0 {
		p.untaken++
	}
	return true
}

// drawPacing paces most runs, with limits so low that short histories take every path.
func (x *watchMachine) drawPacing(t *rapid.T) {
	if rapid.IntRange(0, 3).Draw(t, "unpaced") == 3 {
		return
	}
	draw := func(name string, values ...int) int { return rapid.SampledFrom(values).Draw(t, name) }
	x.pacer = &manualPacer{limit: draw("limit", 0, 2000, math.MaxInt), small: rapid.Bool().Draw(t, "small")}
	x.s.scanLimits = scanLimits{
		step: draw("step", 50, 5, 10_000), quick: draw("quick", 0, 4, 50), sparse: 1, seekKeys: draw("narrow", 0, 2, 100), slice: draw("slice", 40, 3),
		backlog: draw("backlog", 1, maxQueuedBatches),
	}
}

func (x *watchMachine) pace(*rapid.T) {
	if x.pacer != nil {
		x.pacer.step()
	}
}

// woken runs steps until the group is woken, and reports whether it was.
func (x *watchMachine) woken(g *watchedGroup) bool {
	for len(g.g.Ready()) == 0 {
		if !x.pacer.step() {
			return false
		}
	}
	<-g.g.Ready()
	return true
}

// frontier checks that neither the frontier nor a cursor has passed an undelivered event.
func (x *watchMachine) frontier(t *rapid.T, g *watchedGroup) {
	rev, behind, _ := g.g.Frontier()
	for id, c := range g.checks {
		at, listed := behind[id]
		if !listed {
			at = rev
		}
		cursor, _ := g.g.Cursor(id)
		c.idle(t, x.m, max(at, cursor-1))
	}
}

func (e *env) putMany(prefix string, n int) {
	e.apply(func(w *Writer) {
		for i := range n {
			if _, err := w.Put(&pb.PutRequest{Key: fmt.Append(nil, prefix, i)}, Opts{}); err != nil {
				e.t.Fatalf("put: %v", err)
			}
		}
	})
}

func TestQuietWatchersShareOneScan(t *testing.T) {
	const changes, watchers = 30_000, 100
	for _, keysInRange := range []int{3, 300} {
		e, p, cache := memEnv(t), new(manualPacer), new(HistoryCache)
		e.putMany("quiet/", keysInRange)
		start := e.s.Rev() + 1
		e.putMany("busy/", changes)
		last := e.put("quiet/0", "")
		for i := range int64(watchers) {
			g := e.s.NewGroup()
			g.Pace(p, cache)
			g.Add(1, WatchOptions{Key: []byte("quiet/"), End: []byte("quiet0"), Start: start + watchers - i})
			b, ok, err := g.Poll()
			for !ok && p.step() {
				b, ok, err = g.Poll()
			}
			if len(b.Events) != 1 || b.Events[0].Kv.ModRevision != last {
				t.Fatalf("got %v, %v", b, err)
			}
			g.Close()
		}
		if n := e.s.counters.scanned.Load(); n > 2*changes {
			t.Errorf("watchers of %d keys examined %d changes", keysInRange, n)
		}
	}
}

func TestHistoryDelaysNoLiveWatcher(t *testing.T) {
	const lagging = 200
	e, p := memEnv(t), &manualPacer{limit: math.MaxInt}
	e.putMany("busy/", 5000)
	g := e.s.NewGroup()
	defer g.Close()
	g.Pace(p, nil)
	for id := range int64(lagging) {
		g.Add(id, WatchOptions{Key: []byte("busy/"), End: []byte("busy0"), Start: 1})
	}
	g.Add(lagging, WatchOptions{Key: []byte("live")})
	e.put("live", "")
	b, _, err := g.Poll()
	if n := e.s.counters.scanned.Load(); b.ID != lagging || n > int64(maxQuickReads*e.s.scanLimits.quick) {
		t.Fatalf("got a batch for watcher %d after %d changes: %v", b.ID, n, err)
	}
	if _, ok, _ := g.Poll(); ok || !p.step() || p.step() {
		t.Fatal("a group that is not polled must get exactly one step")
	}
	for ok := true; ok; {
		_, ok, _ = g.Poll()
	}
	for id := range int64(lagging) {
		g.Remove(id)
	}
	e.s.counters.scanned.Store(0)
	if !p.step() || p.step() || e.s.counters.scanned.Load() > 0 {
		t.Error("history was read for removed watchers")
	}
}

func TestHistoryCacheIsBounded(t *testing.T) {
	var cache HistoryCache
	var lists [2]sliceList
	data := make([]byte, maxSliceBytes)
	for rev := range int64(100) {
		slice := &historySlice{from: rev, to: rev, keys: data}
		cache.add(&lists[rev%2], slice)
		found, _ := cache.find(&lists[rev%2], rev)
		if n := len(lists[0].slices) + len(lists[1].slices); found != slice || n*maxSliceBytes > maxHistoryCacheBytes {
			t.Fatalf("%d slices are cached; the newest: %v", n, found == slice)
		}
	}
}

// One watcher caches history while another key is held. The transaction then commits among the cached revisions.
func TestSharedScansMissNoLateCommit(t *testing.T) {
	e, p, cache := memEnv(t), new(manualPacer), new(HistoryCache)
	e.s.scanLimits.seekKeys = 0
	e.put("quiet/0", "")
	e.apply(func(w *Writer) {
		w.LockKeys("txn", 2, nil, keys.NewSet(keys.Point([]byte("held/0"))))
		w.Reach(10)
	})
	e.putMany("busy/", 1000)
	watch := func(prefix string) WatchBatch {
		g := e.s.NewGroup()
		defer g.Close()
		g.Pace(p, cache)
		g.Add(1, WatchOptions{Key: []byte(prefix), End: keys.PrefixEnd([]byte(prefix)), Start: 3})
		b, ok, _ := g.Poll()
		for !ok && p.step() {
			b, ok, _ = g.Poll()
		}
		return b
	}
	watch("quiet/")
	e.apply(func(w *Writer) {
		put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("held/0")}}}
		if err := w.Insert("txn", 5, []OrderedOp{{Op: put}}); err != nil {
			t.Fatal(err)
		}
	})
	if b := watch("held/"); len(b.Events) != 1 {
		t.Errorf("got %v", b)
	}
}

// A burst of revisions neither sends a paced watcher to history nor takes a message for each revision.
func TestBurstIsDeliveredFromMemory(t *testing.T) {
	const revisions = 2000
	for small, most := range map[bool]int{false: maxCatchUpRevs, true: maxSmallBytes / eventOverhead} {
		e, p := memEnv(t), &manualPacer{limit: math.MaxInt, small: small}
		g := e.s.NewGroup()
		g.Pace(p, nil)
		g.Add(1, WatchOptions{Key: []byte("k")})
		next, batches := e.s.Rev()+1, 0
		for range revisions {
			e.put("k", "v")
		}
		for ; next <= e.s.Rev(); batches++ {
			b, ok, err := g.Poll()
			if !ok || err != nil || len(b.Events) > most || b.Events[0].Kv.ModRevision != next {
				t.Fatalf("small=%v: %d events at revision %d: %v", small, len(b.Events), next, err)
			}
			next += int64(len(b.Events))
		}
		if batches > revisions/10 || p.memory != 0 || e.s.counters.scanned.Load() != 0 {
			t.Errorf("small=%v: %d batches, %d bytes left, %d changes read", small, batches, p.memory, e.s.counters.scanned.Load())
		}
		g.Close()
	}
}
