package mvcc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// scanView returns a view of enough keys for a heavy scan, written in a scattered order.
func scanView(t *testing.T) *View {
	t.Helper()
	const n = heavyScan + 1000
	e := memEnv(t)
	e.apply(func(w *Writer) {
		for i := range n + 2000 {
			if _, err := w.Put(&pb.PutRequest{Key: fmt.Appendf(nil, "k%05d", i*7919%n), Value: fmt.Appendf(nil, "%0130d", i%97)}, Opts{}); err != nil {
				t.Fatal(err)
			}
		}
	})
	v := e.s.View()
	t.Cleanup(v.Close)
	return v
}

func TestSortedRangeKeepsOnlyItsResult(t *testing.T) {
	v := scanView(t)
	for _, rev := range []int64{0, v.Rev() - 100, v.Rev() - 1500} {
		for target := range pb.RangeRequest_SortTarget_name {
			for _, order := range []pb.RangeRequest_SortOrder{pb.RangeRequest_ASCEND, pb.RangeRequest_DESCEND} {
				req := &pb.RangeRequest{
					Key: []byte("k001"), RangeEnd: []byte("k03"), Revision: rev, SortTarget: pb.RangeRequest_SortTarget(target), SortOrder: order, MinModRevision: 3000,
				}
				want, errAll := v.Range(t.Context(), req)
				req.Limit = 9
				got, errFirst := v.Range(t.Context(), req)
				f, err := v.find(t.Context(), req)
				if err := errors.Join(err, errAll, errFirst); err != nil || len(f.items) != 10 {
					t.Fatalf("%v kept %d versions: %v", req, len(f.items), err)
				}
				want.Kvs, want.More = want.Kvs[:9], true
				same(t, req.String(), got, want)
			}
		}
	}
}

func TestLargeScanWaitsForItsTurn(t *testing.T) {
	v := scanView(t)
	synctest.Test(t, func(t *testing.T) {
		budgets := budget.NewSet(budget.Limits{CPU: 1})
		busy, _ := budgets.CPU.TryAcquire(t.Context(), 1)
		newest := func(ctx context.Context, end string) error {
			_, err := v.Range(budget.WithMeter(ctx, new(budgets.Meter(2))), &pb.RangeRequest{
				Key: []byte("k"), RangeEnd: []byte(end), SortTarget: pb.RangeRequest_MOD, SortOrder: pb.RangeRequest_DESCEND, Limit: 1, KeysOnly: true,
			})
			return err
		}
		ctx, cancel := context.WithTimeout(t.Context(), 1)
		defer cancel()
		if small, large := newest(ctx, "k02"), newest(ctx, "l"); small != nil || !errors.Is(large, context.DeadlineExceeded) {
			t.Errorf("small scan: %v, large scan: %v", small, large)
		}
		busy.Release()
		if err := newest(t.Context(), "l"); err != nil || budgets.CPU.Usage().Used != 0 {
			t.Errorf("%v, %+v", err, budgets.CPU.Usage())
		}
	})
}

func TestEstimateCountsOwnPuts(t *testing.T) {
	v := memEnv(t).s.View()
	defer v.Close()
	ops := slices.Repeat([]*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("k")}}}}, 11)
	ops[0] = &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1<<20)}}}
	if size, _, err := v.Estimate(t.Context(), &pb.TxnRequest{Failure: ops}, 1<<30); size>>20 != 10 || err != nil {
		t.Errorf("%d bytes, %v", size, err)
	}
}

func TestEstimateCountsSmallOwnPuts(t *testing.T) {
	const puts, valueBytes, reads = 64, 4000, 32
	v := memEnv(t).s.View()
	defer v.Close()
	for want, read := range map[int64]*pb.RangeRequest{
		puts * valueBytes: {Key: []byte("k"), RangeEnd: []byte{0}},
		10 * valueBytes:   {Key: []byte("k10"), RangeEnd: []byte("k20")},
		3 * valueBytes:    {Key: []byte("k"), RangeEnd: []byte("l"), Limit: 3},
		valueBytes:        {Key: []byte("k07")},
		puts * kvOverhead: {Key: []byte("k"), RangeEnd: []byte("l"), KeysOnly: true},
		opOverhead:        {Key: []byte("k"), RangeEnd: []byte("l"), CountOnly: true},
	} {
		var ops []*pb.RequestOp
		for i := range puts {
			put := &pb.PutRequest{Key: fmt.Appendf(nil, "k%02d", i*7%puts), Value: make([]byte, valueBytes)}
			ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		nested := &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: read}}}, reads)}
		ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: nested}})
		size, _, err := v.Estimate(t.Context(), &pb.TxnRequest{Success: ops}, 1<<30)
		if each := (size - puts*opOverhead) / reads; each < want || each > want*11/10 || err != nil {
			t.Errorf("%v: %d bytes, want about %d: %v", read, each, want, err)
		}
	}
}
