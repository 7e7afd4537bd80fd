package mvcc

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// workKeys is the number of keys under each of the prefixes of workEnv.
const workKeys = 2000

// workEnv has small values under "s", values in Pebble under "v", deleted keys under "d", and one large value.
func workEnv(tb testing.TB) *env {
	tb.Helper()
	e := newEnv(tb, vfs.NewMem())
	tb.Cleanup(e.close)
	e.apply(func(w *Writer) {
		_, err := w.Put(&pb.PutRequest{Key: []byte("large"), Value: make([]byte, 1<<20)}, Opts{})
		for prefix, size := range map[string]int{"s": 8, "v": 200, "d": 8} {
			for i := range workKeys {
				_, failed := w.Put(&pb.PutRequest{Key: fmt.Appendf(nil, "%s%05d", prefix, i*7919%workKeys), Value: make([]byte, size)}, Opts{})
				err = errors.Join(err, failed)
			}
		}
		_, failed := w.DeleteRange(&pb.DeleteRangeRequest{Key: []byte("d"), RangeEnd: []byte("e")}, Opts{})
		if err := errors.Join(err, failed); err != nil {
			tb.Fatal(err)
		}
	})
	return e
}

// costlyTxns has a transaction of n repetitions for each kind of work. All comparisons hold.
func costlyTxns(rev int64) map[string]func(n int) *pb.TxnRequest {
	compares := func(c *pb.Compare) func(int) *pb.TxnRequest {
		c.Result = pb.Compare_GREATER
		return func(n int) *pb.TxnRequest { return &pb.TxnRequest{Compare: slices.Repeat([]*pb.Compare{c}, n)} }
	}
	ranges := func(prefix byte, r *pb.RangeRequest, first ...*pb.RequestOp) func(int) *pb.TxnRequest {
		r.Key, r.RangeEnd = []byte{prefix}, []byte{prefix + 1}
		op := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
		return func(n int) *pb.TxnRequest {
			nested := &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{op}, n)}
			return &pb.TxnRequest{Success: append(slices.Clone(first), &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: nested}})}
		}
	}
	var puts []*pb.RequestOp
	for i := range workKeys {
		puts = append(puts, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: fmt.Appendf(nil, "o%05d", i)}}})
	}
	const byMod, byValue, down = pb.RangeRequest_MOD, pb.RangeRequest_VALUE, pb.RangeRequest_DESCEND
	return map[string]func(int) *pb.TxnRequest{
		"range comparisons":     compares(&pb.Compare{Key: []byte("s"), RangeEnd: []byte("t"), Target: pb.Compare_MOD}),
		"comparisons of values": compares(&pb.Compare{Key: []byte("v"), RangeEnd: []byte("w"), Target: pb.Compare_VALUE}),
		"one large value":       compares(&pb.Compare{Key: []byte("large"), Target: pb.Compare_VALUE}),
		"keys":                  ranges('s', &pb.RangeRequest{}),
		"sorted keys":           ranges('s', &pb.RangeRequest{SortTarget: byMod, SortOrder: down}),
		"values":                ranges('v', &pb.RangeRequest{}),
		"the newest key":        ranges('s', &pb.RangeRequest{SortTarget: byMod, SortOrder: down, Limit: 1}),
		"a filter":              ranges('s', &pb.RangeRequest{MinModRevision: math.MaxInt64}),
		"the largest value":     ranges('v', &pb.RangeRequest{SortTarget: byValue, SortOrder: down, Limit: 1}),
		"own puts":              ranges('o', &pb.RangeRequest{MinModRevision: math.MaxInt64, Limit: 1}, puts...),
		"deleted keys":          ranges('d', &pb.RangeRequest{Revision: rev, CountOnly: true}, puts[0]),
	}
}

func TestWorkOfAWriteIsBounded(t *testing.T) {
	v := workEnv(t).s.View()
	defer v.Close()
	for name, txn := range costlyTxns(v.Rev()) {
		if _, _, err := v.EstimateWrite(t.Context(), txn(20), math.MaxInt64); err != nil {
			t.Errorf("%s, 20 times: %v", name, err)
		}
		if testing.Short() && name != "comparisons of values" {
			continue // millions of visits are slow under the race detector
		}
		if _, _, err := v.EstimateWrite(t.Context(), txn(2100), math.MaxInt64); !errors.Is(err, budget.ErrTooMuchWork) {
			t.Errorf("%s, 2,100 times: %v", name, err)
		}
	}
	if _, heavy, err := v.Estimate(t.Context(), costlyTxns(0)["range comparisons"](2100), math.MaxInt64); !heavy || err != nil {
		t.Errorf("a read has no limit: heavy %t, %v", heavy, err)
	}
}

func TestCheapOperationsCountLittleWork(t *testing.T) {
	e := workEnv(t)
	from, end := []byte{0}, []byte{0}
	for name, op := range map[string]*pb.RequestOp{
		"a count":    {Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: from, RangeEnd: end, CountOnly: true}}},
		"a page":     {Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("v"), RangeEnd: end, Limit: 10}}},
		"a deletion": {Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: from, RangeEnd: end}}},
	} {
		v := e.s.View()
		if _, _, err := v.EstimateWrite(t.Context(), &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{op}, 2100)}, math.MaxInt64); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		v.Close()
	}
}

// BenchmarkMaxWork applies the largest admitted transaction of each kind.
func BenchmarkMaxWork(b *testing.B) {
	e := workEnv(b)
	v := e.s.View()
	defer v.Close()
	for name, txn := range costlyTxns(v.Rev()) {
		n := sort.Search(2100, func(n int) bool {
			_, _, err := v.EstimateWrite(b.Context(), txn(n+1), math.MaxInt64)
			return err != nil
		})
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				e.apply(func(w *Writer) {
					if _, err := w.Txn(txn(n), Opts{Want: true}); err != nil {
						b.Fatal(err)
					}
				})
			}
		})
	}
}
