package sample

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/system"
)

func TestOnlyLoadedShardsAreSampledByDefault(t *testing.T) {
	board := new(reports.Board)
	encoded, err := proto.Marshal(&reports.Report{Node: 1, Shards: []*reports.ShardReport{
		{Id: 2, Term: 1, WritesPerSecond: 100}, {Id: 3, Term: 1, WritesPerSecond: 200},
	}})
	if err == nil {
		err = board.Receive(encoded)
	}
	if err != nil {
		t.Fatal(err)
	}
	s, state := New(board), new(system.State)
	if s.wanted(state, 2) || !s.wanted(state, 3) {
		t.Error("want only shard 3 sampled")
	}
	state.Placement.Auto = true
	if !s.wanted(state, 2) {
		t.Error("automatic sharding samples every shard")
	}
}
