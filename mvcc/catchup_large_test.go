package mvcc

import (
	"fmt"
	"math"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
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
