package transport

import (
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
)

// Probe numbers restart with the process, so a delayed echo from an earlier term can have a high one.
func TestProbeCountsOnlyVotersOfItsShardAndTerm(t *testing.T) {
	for _, echo := range []struct {
		shardID, term, from uint64
		counts              bool
	}{{1, 5, 2, true}, {1, 4, 2, false}, {1, 6, 2, false}, {2, 5, 2, false}, {1, 5, 4, false}} {
		var s probes
		p := s.begin(1, 5)
		s.note([]raftpb.Message{{Type: raftpb.HeartbeatResp, ShardID: echo.shardID, Term: echo.term, From: echo.from, HintHigh: 100}})
		if p.HasQuorum(1, map[uint64]string{1: "", 2: "", 3: ""}) != echo.counts {
			t.Errorf("wrong result for %+v", echo)
		}
	}
}
