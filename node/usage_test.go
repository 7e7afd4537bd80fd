//go:build integration

package node

import (
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/keyspace/usage"
)

// Each shard has one replica, so two of the three gateways scan it remotely.
func TestUsageWithAFactorAndASplit(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "--replication-factor=1")
	c.startPaused()
	for _, key := range []string{"t/a", "t/a", "t/z", "t/z"} {
		c.write(key, "", 0)
	}
	var history int64 // a retried write may add to it
	everywhere := func() {
		for _, m := range c.machines {
			until(t, "a complete report", func() bool {
				r, err := m.node.member.Usage.Report(t.Context(), usage.Query{Prefix: []byte("t/"), Window: time.Hour, Limit: 5})
				if err != nil || len(r.Warnings) > 0 {
					return false
				}
				if history == 0 {
					history = r.History.Count
				}
				if r.Live.Count != 2 || r.History.Count != history || len(r.History.Rows) != 2 {
					t.Errorf("got %v, want 2 keys and %d older versions", r, history)
				}
				return true
			})
		}
	}
	everywhere()
	first := c.machines[0].node
	until(t, "the split", func() bool {
		_ = first.member.Placing.Split(t.Context(), [][]byte{[]byte("t/m")}, nil) // a slow machine may abort it
		return len(first.cluster.State().Map.Ranges()) == 2
	})
	everywhere()
}
