//go:build integration

package server

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// A node that is killed during a physical compaction finishes it after the restart, and revives no deleted key.
func TestKillDuringSweep(t *testing.T) {
	t.Parallel()
	// Long keys make the sweep commit many batches, and flush some of them before the kill.
	const rounds, perRound, keyLen = 200, 100, 2000
	s := harness.Serve(t)
	status := func() *pb.StatusResponse {
		resp, err := s.Maintenance.Status(s.Bound(), &pb.StatusRequest{})
		return harness.Must(t, resp, err)
	}
	hash := func() uint32 {
		resp, err := s.Maintenance.HashKV(s.Bound(), &pb.HashKVRequest{})
		return harness.Must(t, resp, err).Hash
	}
	for round := range rounds {
		txn := &pb.TxnRequest{Success: []*pb.RequestOp{harness.OpPut("kept", fmt.Sprint(round))}}
		for i := range perRound {
			txn.Success = append(txn.Success, harness.OpPut(fmt.Sprintf("gone/%d/%0*d", i, keyLen, round), "v"))
		}
		s.Txn(txn)
		s.DeletePrefix("gone/")
	}
	rev := s.Put("kept", "last")
	want, full := hash(), status().DbSize
	if _, err := s.KV.Compact(s.Bound(), &pb.CompactionRequest{Revision: rev}); err != nil {
		t.Fatal(err)
	}
	awaitSize := func(most int64) int64 {
		for ctx := s.Bound(); ; {
			if size := status().DbSize; size <= most {
				return size
			} else if ctx.Err() != nil {
				t.Fatalf("the store has %d bytes, want at most %d", size, most)
			}
		}
	}
	left := awaitSize(full * 2 / 3)
	s.Kill()
	t.Logf("killed with %d of %d bytes left", left, full)

	s.Start()
	if n := s.Count("gone/"); n != 0 || hash() != want {
		t.Errorf("after the restart: %d deleted keys, hash %x, want %x", n, hash(), want)
	}
	awaitSize(keyLen)
	s.Restart()
	if n := s.Count("gone/"); n != 0 || hash() != want || string(s.Get("kept")) != "last" {
		t.Errorf("after the sweep: %d deleted keys, hash %x, want %x", n, hash(), want)
	}
}
