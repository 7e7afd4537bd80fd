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

// Dragonboat still has and uses the linked variables that size its slice of unapplied entries. With its defaults an
// entry takes 40 KiB more.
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

// allocatedUnder returns the bytes in the heap profile that were allocated during calls of a function.
func allocatedUnder(function string) (bytes int64) {
	runtime.GC() // publishes the profile
	var records []runtime.MemProfileRecord
	n, ok := 0, false
	for !ok {
		records = make([]runtime.MemProfileRecord, n+100)
		n, ok = runtime.MemProfile(records, true)
	}
	for _, r := range records[:n] {
		for frames, more := runtime.CallersFrames(r.Stack()), true; more; {
			var frame runtime.Frame
			if frame, more = frames.Next(); frame.Function == function {
				bytes += r.AllocBytes
				break
			}
		}
	}
	return bytes
}

// A replica's queues are small. With dragonboat's own values they take 0.8 MiB more. The process's total would
// include Pebble's memtables, which the race detector's builds put on Go's heap at random.
func TestQueuesAreSmall(t *testing.T) {
	const (
		newReplica = "github.com/lni/dragonboat/v4.newNode"
		limit      = 256 << 10
	)
	defer func(rate int) { runtime.MemProfileRate = rate }(runtime.MemProfileRate)
	runtime.MemProfileRate = 1
	before := allocatedUnder(newReplica)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		c.leader(0)
	})
	took := allocatedUnder(newReplica) - before
	t.Logf("a replica took %d bytes of memory", took)
	if took == 0 || took > limit {
		t.Errorf("want 1 to %d", limit)
	}
}
