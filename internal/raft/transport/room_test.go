package transport

import (
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
)

func TestSnapshotClosesAGap(t *testing.T) {
	const testShard = 1
	room, durable := false, NewDurableLogs(nil)
	f := newRoomFilter(func(uint64) bool { return room }, durable)
	send := func(after uint64) []raftpb.Message {
		return f.apply([]raftpb.Message{{Type: raftpb.Replicate, ShardID: testShard, LogIndex: after, Entries: []raftpb.Entry{{Index: after + 1}}}})
	}
	if got := send(5); len(got) != 0 {
		t.Fatalf("passed without room: %v", got)
	}
	room = true
	if got := send(9); len(got) != 1 || len(got[0].Entries) != 0 {
		t.Errorf("after the gap: %v", got)
	}
	durable.Saved([]raftpb.Update{{ShardID: testShard, Snapshot: raftpb.Snapshot{Index: 9}}})
	if got := send(9); len(got) != 1 || len(got[0].Entries) != 1 {
		t.Errorf("after the snapshot: %v", got)
	}
}
