package raft

import (
	"runtime"
	"testing"
	"testing/synctest"
)

// allocated returns how many bytes all goroutines have allocated while do ran.
func allocated(do func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	do()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// What dragonboat keeps of entries that are not applied yet is small: it has the variables
// that are set here, and uses them. With its own values an entry takes 40 KiB more.
func TestEntriesInMemoryAreSmall(t *testing.T) {
	const (
		entries = 100
		limit   = 32 << 10
	)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		a, _ := c.leader(0)
		write := func() {
			if _, err := c.add(a, "x"); err != nil {
				t.Fatal(err)
			}
		}
		write()
		took := allocated(func() {
			for range entries {
				write()
			}
		})
		t.Logf("an entry took %d bytes of memory", took/entries)
		if took > entries*limit {
			t.Errorf("want %d at most", limit)
		}
	})
}

// What a replica takes from its start on is small. With dragonboat's own values it takes 0.8 MiB more.
func TestQueuesAreSmall(t *testing.T) {
	// It is 0.95 MiB, and up to 1.55 where Pebble takes its memtables from Go's heap, as it does in every second
	// process with the race detector.
	const limit = 1700 << 10
	synctest.Test(t, func(t *testing.T) {
		var c *cluster
		took := allocated(func() {
			c = newCluster(t, 1)
			c.leader(0)
		})
		defer c.close()
		t.Logf("a host with a replica took %d bytes of memory", took)
		if took > limit {
			t.Errorf("want %d at most", limit)
		}
	})
}
