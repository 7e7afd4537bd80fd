package raft

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pvfs "github.com/cockroachdb/pebble/v2/vfs"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/base/periodic"
)

// The entries after a dropped one must not take the room that it waits for.
func TestFollowerWithLittleRoomCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		leader, _ := c.leader(0)
		follower := c.nodes[leader.id%3]
		c.stop(follower)
		small, large := strings.Repeat("s", 128<<10), strings.Repeat("l", 1<<20)
		c.addTimes(leader, small, 16)
		c.addTimes(leader, large, 1)
		c.addTimes(leader, small, 16)

		budget := &diskspace.Budget{Usage: func() (pvfs.DiskUsage, error) { return pvfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: 10 << 20}, nil }}
		budget.Measure()
		go periodic.Run(t.Context(), 250*time.Millisecond, func() { budget.Measure() })
		slowLink := func(_ string, bytes int) { time.Sleep(time.Duration(bytes) * time.Second / (20 << 20)) }
		c.net.throttle.Store(&slowLink)
		follower.admitEntries = budget.AdmitEntries
		c.start(follower)
		time.Sleep(5 * time.Second)
		if got := follower.m.get(small); got != 32 {
			t.Errorf("the follower has applied %d of 32 small entries", got)
		}
	})
}

func TestSnapshotClosesAGap(t *testing.T) {
	room, durable := false, newDurableLogs(nil)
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
	durable.saved([]raftpb.Update{{ShardID: testShard, Snapshot: raftpb.Snapshot{Index: 9}}})
	if got := send(9); len(got) != 1 || len(got[0].Entries) != 1 {
		t.Errorf("after the snapshot: %v", got)
	}
}
