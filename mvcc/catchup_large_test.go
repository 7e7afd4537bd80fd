package mvcc

import (
	"fmt"
	"math"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// deleteMany puts n keys under p/, and returns the revision that deletes all of them.
func deleteMany(t *testing.T, e *env, n int, value string) int64 {
	t.Helper()
	puts := new(pb.TxnRequest)
	for i := range n {
		puts.Success = append(puts.Success, opPut(fmt.Sprint("p/", i), value))
	}
	all := &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("p/"), RangeEnd: []byte("p0")}}
	for _, txn := range []*pb.TxnRequest{puts, {Success: []*pb.RequestOp{{Request: all}}}} {
		if _, err := e.txn(txn); err != nil {
			t.Fatal(err)
		}
	}
	return e.s.Rev()
}

// No limit ends a step within a revision.
func TestClosingAGroupEndsItsReadWithinARevision(t *testing.T) {
	e := memEnv(t)
	rev, g := deleteMany(t, e, 1000, "value"), e.s.NewGroup()
	g.Add(1, WatchOptions{Key: []byte("p/"), End: []byte("p0"), Start: rev, PrevKV: true})
	c := catchUp{s: e.s, w: g.watchers[1], from: rev, to: rev}
	if !c.room(rev) {
		t.Fatal("the read did not enter the revision")
	}
	g.Close()
	if err := c.run(e.s.state.Load()); err != nil || len(c.events) > 0 {
		t.Errorf("read %d events after the close: %v", len(c.events), err)
	}
}

func TestAStepYieldsWithinARevisionAndDeliversItWhole(t *testing.T) {
	const keys, valueBytes = 500, 10 << 10
	e := memEnv(t)
	rev, g := deleteMany(t, e, keys, strings.Repeat("v", valueBytes)), e.s.NewGroup()
	defer g.Close()
	read, closed := 0, true
	pacer := &manualPacer{limit: math.MaxInt, yield: func(bytes int) bool {
		if bytes-read > 2*maxCatchUpBytes {
			t.Errorf("read %d bytes without yielding", bytes-read)
		}
		read = bytes
		e.put("other", "v") // which needs the store's locks
		return !closed
	}}
	g.Pace(pacer, nil)
	g.Add(1, WatchOptions{Key: []byte("p/"), End: []byte("p0"), Start: rev, PrevKV: true})
	if _, ok, err := g.Poll(); ok || err != nil {
		t.Fatalf("a quick read returned %v, %v", ok, err)
	}
	if bytes, ok := pacer.steps[0](false); bytes != 0 || ok {
		t.Fatalf("a step of a closed pacer queued %d bytes: %v", bytes, ok)
	}
	read, closed = 0, false
	pacer.step()
	if b, _, err := g.Poll(); err != nil || len(b.Events) != keys || read < keys*valueBytes-2*maxCatchUpBytes {
		t.Errorf("%d events, with the last yield after %d bytes: %v", len(b.Events), read, err)
	}
}

func TestPrevValueLimit(t *testing.T) {
	e := memEnv(t)
	value := strings.Repeat("0123456789", 100)
	rev := deleteMany(t, e, 3, value)
	for limit, want := range map[int]string{0: value, 4: "0123", 2000: value} {
		g := e.s.NewGroup()
		g.Add(1, WatchOptions{Key: []byte("p/"), End: []byte("p0"), Start: rev, PrevKV: true, PrevValueLimit: limit})
		b, _, err := g.Poll()
		if err != nil || len(b.Events) != 3 || string(b.Events[2].PrevKv.Value) != want {
			t.Errorf("limit %d: %v, %v", limit, b.Events, err)
		}
		g.Close()
	}
}

// drainPaced is drain for a paced group, whose steps it runs.
func drainPaced(t *testing.T, g *Group, pacer *manualPacer) string {
	t.Helper()
	got := drain(t, g)
	for pacer.step() {
		got += drain(t, g)
	}
	return got
}

// Readers of a large revision wait for each other, so their pins would keep the space for the sum of their reads.
func TestPhysicalCompactionDoesNotWaitForAReadOfALargeRevision(t *testing.T) {
	const keys, valueBytes = 700, 10 << 10
	for _, parked := range []bool{false, true} {
		e, value := memEnv(t), strings.Repeat("v", valueBytes)
		rev, g := deleteMany(t, e, keys, value), e.s.NewGroup()
		t.Cleanup(g.Close)
		next, waits := e.put("p/next", "v"), 0
		pacer := &manualPacer{limit: math.MaxInt, yield: func(bytes int) bool {
			if bytes <= maxPacedBytes {
				return true
			}
			if waits++; waits == 1 {
				mustSucceed(t, e.compact(next))
			}
			for range 100 {
				_, err := e.s.CompactPhysically(keys)
				mustSucceed(t, err)
			}
			if size := e.s.Size(); size > valueBytes {
				t.Errorf("parked %v: %d bytes are left while the read waits", parked, size)
			}
			return true
		}}
		g.Pace(pacer, nil)
		g.Add(1, WatchOptions{Key: []byte("p/"), End: []byte("p0"), Start: rev, PrevKV: true})
		if parked { // as by the key locks of a cross-shard delete
			g.watchers[1].pinHistoryLocked(e.s.state.Load())
		}
		equal(t, "the quick read", drain(t, g), "")
		pacer.step()
		b, _, err := g.Poll()
		if err != nil || len(b.Events) != keys || waits == 0 {
			t.Fatalf("%d events after %d waits: %v", len(b.Events), waits, err)
		}
		for _, ev := range b.Events {
			if string(ev.PrevKv.GetValue()) != value {
				t.Fatalf("the event of %q lacks its previous value", ev.Kv.Key)
			}
		}
		equal(t, "the next batch", drainPaced(t, g, pacer), fmt.Sprintf("1: PUT p/next@%d header %[1]d\n", next))
	}
}

// A read that has released its pin must not look for the next change, because compaction may have removed it.
func TestCompactionDuringALargeRevisionIsReported(t *testing.T) {
	e := memEnv(t)
	e.s.scanLimits.step, e.s.scanLimits.quick, e.s.scanLimits.sparse = 100, 0, 1
	rev, g := deleteMany(t, e, 150, "v"), e.s.NewGroup()
	defer g.Close()
	e.put("w/missed", "v")
	e.del("w/missed", "")
	last := e.put("other", "v")
	pacer := &manualPacer{limit: math.MaxInt, yield: func(int) bool {
		mustSucceed(t, e.compact(last))
		for range 100 {
			_, err := e.s.CompactPhysically(1000)
			mustSucceed(t, err)
		}
		return true
	}}
	g.Pace(pacer, nil)
	g.Add(1, WatchOptions{Key: []byte("w/"), End: []byte("w0"), Start: rev})
	equal(t, "the batches", drainPaced(t, g, pacer), fmt.Sprintf("1: compacted %d header 0\n", last))
}

// The watchers of a stream read in turn, so one can wait for long before its read begins.
func TestLargeRevisionReleasesTheHistoryPinsOfItsWatchers(t *testing.T) {
	e := memEnv(t)
	for i := range 60 {
		e.put(fmt.Sprint("p/", i), strings.Repeat("v", 100<<10))
	}
	g := e.s.NewGroup()
	defer g.Close()
	watchers := []struct {
		options WatchOptions
		keeps   bool
	}{
		{WatchOptions{Key: []byte("p/"), End: []byte("p0"), PrevKV: true}, false},
		{WatchOptions{Key: []byte("p/"), End: []byte("p0")}, true},
		{WatchOptions{Key: []byte("p/1"), End: []byte("p/2"), PrevKV: true}, true},
		{WatchOptions{Key: []byte("p/1"), PrevKV: true}, true},
	}
	for id, w := range watchers {
		g.Add(int64(id), w.options)
	}
	e.apply(func(w *Writer) { w.LockKeys("t", 0, nil, keys.NewSet(keys.FromRange([]byte("p/"), []byte("p0")))) })
	all := &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("p/"), RangeEnd: []byte("p0")}}
	e.apply(func(w *Writer) {
		mustSucceed(t, w.Insert("t", w.Rev()+1, []OrderedOp{{Op: &pb.RequestOp{Request: all}}}))
	})
	for id, w := range watchers {
		if keeps := g.watchers[int64(id)].pin != nil; keeps != w.keeps {
			t.Errorf("watcher %d keeps its pin: %v, want %v", id, keeps, w.keeps)
		}
	}
}
