//go:build integration

package sim

import (
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/keyspace/usage"
)

func TestUsageThroughANodeWithAFullDisk(t *testing.T) {
	withDisks(t, options{splits: fourShards}, func(c *cluster) {
		c.fill(diskspace.Exhausted, 1)
		time.Sleep(10 * time.Second)
		c.wantPaused(1, "usage/a")
		c.wantPaused(1, "usage/a")
		r, err := c.node(1).member.Usage.Report(c.ctx, usage.Query{Prefix: []byte("usage/"), Window: time.Hour, Limit: 1})
		if err != nil || r.Live.Count != 1 || r.History.Count != 1 || len(r.Warnings) > 0 {
			c.tb.Errorf("got %v, %v", r, err)
		}
	})
}
