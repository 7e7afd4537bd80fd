//go:build integration

package sim

import (
	"testing"
	"time"
)

// Node 3 is preferred, and then its disk becomes slow.
func TestLeaderPolicyWithOlderReports(t *testing.T) {
	for _, older := range []uint64{2, 3} {
		withDisks(t, options{splits: []string{"b"}, olderReports: older}, func(c *cluster) {
			c.prefer("node=node-3,node=node-2")
			c.awaitLeaders(8*time.Second, 3)
			if board := &c.node(1).member.Board; !board.Up(older) || board.Complete(older) {
				c.tb.Fatalf("node %d does not send older reports", older)
			}
			c.bypass(3, slowSync)
			c.awaitLeaders(5*time.Second, 2)
			c.wantStableLeaders()
		})
	}
}
