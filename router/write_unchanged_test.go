package router

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// overtaken is an oracle that runs a write before it responds to the first linearizable read.
type overtaken struct {
	Order
	write func()
	ran   atomic.Bool
}

func (o *overtaken) Newest(ctx context.Context) (raft.Block, error) {
	if !o.ran.Swap(true) {
		o.write()
	}
	return o.Order.Newest(ctx)
}

// The local replica predicts that a write is a no-op, because a key is missing. If the key exists at the linearizable
// read, the write must be proposed after all.
func TestMispredictedNoOpIsProposed(t *testing.T) {
	deleteRange := func(req *pb.DeleteRangeRequest) func(context.Context, *testCluster) (int64, error) {
		return func(ctx context.Context, s *testCluster) (int64, error) {
			resp, err := s.DeleteRange(ctx, req)
			return resp.GetDeleted(), err
		}
	}
	deleteUnlessMissing := func(req *pb.DeleteRangeRequest) func(context.Context, *testCluster) (int64, error) {
		return func(ctx context.Context, s *testCluster) (int64, error) {
			resp, err := s.Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{missing("a")}, Failure: txnOf(req).Success})
			if len(resp.GetResponses()) == 0 {
				return 0, err
			}
			return resp.Responses[0].GetResponseDeleteRange().GetDeleted(), err
		}
	}
	for name, write := range map[string]func(context.Context, *testCluster) (deleted int64, err error){
		"delete":                  deleteRange(del("a", "")),
		"cross-shard delete":      deleteRange(del("a", "z")),
		"transaction":             deleteUnlessMissing(del("a", "")),
		"cross-shard transaction": deleteUnlessMissing(del("a", "z")),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newTestCluster(t, two, false)
				defer s.close(t)
				order := &overtaken{Order: s.order, write: func() {
					if _, err := s.Put(t.Context(), put("a")); err != nil {
						t.Error(err)
					}
				}}
				s.order = order
				deleted, err := write(t.Context(), s)
				if !order.ran.Load() {
					t.Fatal("the write was not tried as a read")
				}
				if err != nil || deleted != 1 {
					t.Errorf("deleted %d keys, %v, want 1", deleted, err)
				}
				if left, err := s.Range(t.Context(), getAt("a", "", 0)); err != nil || left.Count != 0 {
					t.Errorf("after the write: %v, %v", left, err)
				}
			})
		})
	}
}
