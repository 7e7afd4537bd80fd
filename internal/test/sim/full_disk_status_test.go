//go:build integration

package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
)

func TestPlacementStatusWarnsAboutDiskSpace(t *testing.T) {
	withDisks(t, options{splits: fourShards, driver: true}, func(c *cluster) {
		want := func(parts ...string) {
			c.tb.Helper()
			warnings := c.node(3).member.Placing.Status(c.ctx, time.Second).GetWarnings()
			if len(warnings) != len(parts) {
				c.tb.Fatalf("warnings %q, want %q", warnings, parts)
			}
			for i, part := range parts {
				if !strings.Contains(warnings[i], part) {
					c.tb.Errorf("warning %q, want %q", warnings[i], part)
				}
			}
		}
		full, short := address("node", 1)+" has a full disk", address("node", 2)+" is short of disk space"
		c.fill(diskspace.Full, 1)
		want(full)
		c.fill(diskspace.Short, 2)
		want(full, short, "enough disk space: 2,3,4,5")
		c.fill(diskspace.Enough, 1, 2)
		want()
	})
}
