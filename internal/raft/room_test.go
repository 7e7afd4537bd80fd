package raft

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pvfs "github.com/cockroachdb/pebble/v2/vfs"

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
