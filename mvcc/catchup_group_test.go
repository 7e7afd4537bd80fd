package mvcc

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Small events make a catch-up underestimate the large ones that follow. Keys descend, so it preloads the wrong end.
func TestCatchUpCutsAnUnderestimatedGroup(t *testing.T) {
	const perRev, large = 3, 100 << 10
	for _, revs := range []int{20, 400} { // the group ends with the history, or before it
		e := newEnv(t, vfs.NewMem())
		key := func(i int) string { return fmt.Sprint("k", 9999-i) }
		for rev := range revs {
			txn := new(pb.TxnRequest)
			for i := range perRev {
				put := &pb.PutRequest{Key: []byte(key(rev*perRev + i))}
				if rev > 0 && rev < 15 {
					put.Value = make([]byte, large)
				}
				txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
			}
			if _, err := e.txn(txn); err != nil {
				t.Fatal(err)
			}
		}
		g := e.s.NewGroup()
		g.Add(1, WatchOptions{Key: []byte("k"), End: []byte("l"), Start: 1})
		for seen := 0; seen < revs*perRev; {
			batch, ok, err := g.Poll()
			if !ok || err != nil {
				t.Fatalf("no batch after %d events: %v", seen, err)
			}
			size := 0
			for _, ev := range batch.Events {
				if string(ev.Kv.Key) != key(seen) {
					t.Fatalf("got %s, want %s", ev.Kv.Key, key(seen))
				}
				seen, size = seen+1, size+len(ev.Kv.Value)
			}
			if seen%perRev != 0 || size > maxCatchUpBytes+perRev*large {
				t.Errorf("a batch of %d bytes ends after event %d", size, seen)
			}
		}
		g.Close()
		e.close()
	}
}
