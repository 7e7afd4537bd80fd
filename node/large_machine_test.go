//go:build integration

package node

import (
	"fmt"
	"runtime"
	"testing"
)

// The budgets, the load reports and Pebble's caches follow GOMAXPROCS, so the test cannot run in parallel with others.
func TestClusterOnLargeMachines(t *testing.T) {
	for _, cores := range []int{64, 256} {
		t.Run(fmt.Sprint(cores, " cores"), func(t *testing.T) {
			before := runtime.GOMAXPROCS(cores)
			t.Cleanup(func() { runtime.GOMAXPROCS(before) })
			c := newCluster(t, 3, "--initial-splits=g,n,t", fmt.Sprint("--memory-limit-bytes=", int64(1<<40)))
			c.start(c.machines...)
			if l := c.machines[0].node.member.Budgets.Limits; l.Cores != int64(cores) || l.Memory != 1<<40 {
				t.Fatalf("the test did not reach its precondition: the limits are %+v", l)
			}
			keys := []string{"a", "h", "o", "u"}
			for _, key := range keys {
				c.put(key, "before")
			}
			c.stop(c.machines...)
			c.start(c.machines...)
			for _, key := range keys {
				c.holds(key, "before")
				c.put(key, "after")
			}
			if u := (&lockUser{T: t, c: c}); !u.cycle() {
				t.Error("an acquire was rejected for lack of space")
			}
		})
	}
}
