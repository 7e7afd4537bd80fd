package raft

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// A follower catches up at the speed of its link, and a shard that needs the same link keeps its leader meanwhile.
func TestCatchUpOverASlowLink(t *testing.T) {
	const writes, size, bytesPerSecond = 100, 100_000, 5_000_000
	for name, lost := range map[string]int{"lossless": 0, "a message is lost": 3} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3)
				defer c.close()
				a, _ := c.leader(0)
				b := c.other(a)
				other := c.startShard(2, a, b)
				term := other.Serving()
				c.net.setDrop(func(_, to string, m *raftpb.Message) bool { return to == c.addr(b.id) && m.ShardID == testShard })
				cell := strings.Repeat("x", size)
				c.addTimes(a, cell, writes)

				var sent atomic.Int64
				throttle := func(to string, bytes int) {
					if to == c.addr(b.id) {
						sent.Add(int64(bytes))
						time.Sleep(time.Duration(bytes) * time.Second / bytesPerSecond)
					}
				}
				c.net.throttle.Store(&throttle)
				large := 0
				c.net.setDrop(func(_, _ string, m *raftpb.Message) bool {
					if m.SizeUpperLimit() < size {
						return false
					}
					large++
					return large == lost
				})
				for deadline := time.Now().Add(3 * time.Second); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
					c.addTimes(a, "small", 1)
				}
				if got := b.m.get(cell); got != writes || sent.Load() > writes*size*12/10 {
					t.Errorf("%d of %d writes arrived, for %d bytes sent", got, writes, sent.Load())
				}
				if other.Serving() != term {
					t.Error("the other shard lost its leader")
				}
			})
		})
	}
}
