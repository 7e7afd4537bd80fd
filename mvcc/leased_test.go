package mvcc

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestLeasedDirectoriesAreCompleteAndInCreationOrder(t *testing.T) {
	e, random := memEnv(t), rand.New(rand.NewPCG(testenv.Seed(t), 0))
	span, want := keys.Span{Start: []byte("a/3"), End: []byte("c")}, make(map[string][]string)
	for _, name := range random.Perm(500) {
		dir := []string{"", "a/", "a/5/", "a/5/5/", "a/7/", "a-b/", "b", "b/", "b//", "c/"}[random.IntN(10)]
		put := &pb.PutRequest{Key: fmt.Append(nil, dir, name), Value: []byte(strings.Repeat("v", random.IntN(300))), Lease: random.Int64N(4)}
		e.apply(func(w *Writer) {
			if _, err := w.Put(put, Opts{}); err != nil {
				t.Fatal(err)
			}
		})
		if put.Lease > 1 && strings.HasSuffix(dir, "/") && span.Contains(put.Key) {
			want[dir] = append(want[dir], string(put.Key)+string(put.Value))
		}
	}
	v := e.s.View()
	defer v.Close()
	got := make(map[string][]string)
	err := v.EachLeasedDirectory(span, func(d LeasedDirectory) error {
		dir := string(d.Name())
		if got[dir] != nil {
			t.Errorf("%s came twice", dir)
		}
		wanted := func(_ []byte, lease int64) bool { return lease != 1 }
		return d.ByCreation(wanted, func(kv *mvccpb.KeyValue) { got[dir] = append(got[dir], string(kv.Key)+string(kv.Value)) })
	})
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Error(err, diff)
	}
}
