package mvcc

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

func TestEachWithoutValueAgreesWithARange(t *testing.T) {
	e := memEnv(t)
	name := func(i int) string { return fmt.Sprint(i, strings.Repeat("k", 10<<10)) } // long keys make several chunks
	for i := range 300 {
		e.put(name(i), strings.Repeat("v", i))
	}
	past := e.s.Rev()
	for i := 0; i < 400; i += 3 {
		e.put(name(i), "changed")
	}
	describe := func(kv *mvccpb.KeyValue, valueBytes int) string {
		return fmt.Sprintln(string(kv.Key[:4]), kv.CreateRevision, kv.ModRevision, kv.Version, valueBytes)
	}
	for _, rev := range []int64{past, e.s.Rev()} {
		v := e.s.View()
		e.must(v.At(rev))
		resp, err := v.Range(t.Context(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
		e.must(err)
		var got, want []string
		for _, kv := range resp.Kvs {
			want = append(want, describe(kv, len(kv.Value)))
		}
		e.must(v.EachWithoutValue(t.Context(), keys.Span{}, func(kv *mvccpb.KeyValue, valueBytes int) error {
			got = append(got, describe(kv, valueBytes))
			return nil
		}))
		v.Close()
		if diff := cmp.Diff(got, want); diff != "" {
			t.Errorf("at %d (-got +want):\n%s", rev, diff)
		}
	}
}
