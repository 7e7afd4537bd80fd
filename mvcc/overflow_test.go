package mvcc

import (
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestBatchesAreBoundedByBytes(t *testing.T) {
	const count, limit = 40, 1 << 20
	e := memEnv(t)
	for i := range count {
		e.put(fmt.Sprint(strings.Repeat("\x00", 100_000), i), "")
	}
	e.apply(func(w *Writer) {
		w.LimitBatch(limit)
		if _, err := w.DeleteRange(&pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}, Opts{}); err != nil {
			t.Fatal(err)
		}
		if size := w.batch.Len(); size > 2*limit {
			t.Errorf("the delete made a batch of %d bytes", size)
		}
	})
	if err := e.compact(e.put("k", "v")); err != nil {
		t.Fatal(err)
	}
	if done, err := e.s.CompactPhysically(1000); done || err != nil {
		t.Errorf("one batch removed all versions: %v", err)
	}
	e.compactAllPhysically()
	if got := e.s.Stats().PhysicallyCompacted; got != 2*count {
		t.Errorf("%d versions were removed, want %d", got, 2*count)
	}
}
