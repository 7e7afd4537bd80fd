//go:build integration

package node

import (
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/system"
)

func TestRestoreKeepsTheVoterCap(t *testing.T) {
	t.Parallel()
	c, dir := newRestoring(t, 4)
	storeBackup(t, dir, time.Hour, backupWith(t, 1, "v"))
	c.start(c.machines...)
	first := c.machines[0]
	until(t, "the cap to be set", func() bool {
		return first.node.cluster.SetPlacement(t.Context(), func(p *system.PlacementRecord) { p.SystemVoters = 3 }) == nil
	})
	c.awaitBackup()
	c.lose(c.machines...)
	c.start(c.machines...)
	if got := first.node.cluster.State().Placement.SystemVoters; got != 3 {
		t.Fatalf("the cap is %d", got)
	}
	until(t, "a standby", func() bool { return len(first.node.cluster.State().Standbys()) == 1 })
	c.stop(first)
	c.start(first)
	if got := first.node.cluster.State().Placement.SystemVoters; got != 3 {
		t.Errorf("after a restart, the cap is %d", got)
	}
}
