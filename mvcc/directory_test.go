package mvcc

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// Replicas must reach the same result on a try-lock with and without the index of creations.
func TestLeasedChildrenDoNotDependOnTheIndex(t *testing.T) {
	e, random := memEnv(t), rand.New(rand.NewPCG(testenv.Seed(t), 0))
	for range 60 {
		e.apply(func(w *Writer) {
			for range 20 {
				key := fmt.Append(nil, []string{"k/", "l/", "l/", "l/5/", "m/"}[random.IntN(5)], random.IntN(300))
				_, err := w.Put(&pb.PutRequest{Key: key, Lease: random.Int64N(4)}, Opts{})
				if err == nil && random.IntN(4) == 0 {
					_, err = w.DeleteRange(&pb.DeleteRangeRequest{Key: key}, Opts{})
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			after, before := random.Int64N(w.Rev()), random.Int64N(2*w.Rev())
			children := func() (found []string) {
				if err := w.EachLeasedChild([]byte("l/"), after, before, func(kv *mvccpb.KeyValue) bool {
					found = append(found, string(kv.Key))
					return true
				}); err != nil {
					t.Fatal(err)
				}
				return found
			}
			with := children()
			if w.creations = nil; !slices.Equal(with, children()) {
				t.Fatalf("with the index %q, without %q", with, children())
			}
		})
	}
	if e.s.creations.working() == nil {
		t.Error("the index was never built")
	}
}
