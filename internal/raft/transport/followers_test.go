package transport

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

func TestLogIsKeptForABrieflySilentFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const election = time.Second
		f := followers{gap: election / 2}
		f.note(&raftpb.MessageBatch{Requests: []raftpb.Message{{Type: raftpb.ReplicateResp, ShardID: 2, From: 3, Term: 4, LogIndex: 7}}})
		for _, want := range []uint64{7, math.MaxUint64} {
			time.Sleep(3 * election)
			if got := f.slowest(2, 4); got != want {
				t.Errorf("the log is kept from %d, want %d", got, want)
			}
		}
	})
}
