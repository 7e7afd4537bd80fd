//go:build integration

package node

import (
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/system"
)

func TestPreferenceFlagSpreadsLeadersOverAZone(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "--preferred-leaders=zone=near", "--initial-splits=b,c,d")
	near := c.machines[1:]
	for _, m := range near {
		m.flags = append(m.flags, "--zone=near")
	}
	c.start(c.machines...)
	until(t, "two data shards on each node of the zone, and the oracle on one", func() bool {
		var led [2]int
		for i, m := range near {
			for _, r := range m.node.replicas.Groups() {
				if r.Serving() != 0 {
					led[i]++
				}
			}
		}
		return led == [2]int{2, 2} && (near[0].node.cluster.IsOracle() || near[1].node.cluster.IsOracle())
	})
	c.setPlacement(func(p *system.PlacementRecord) { p.PreferredLeaders = "" })
	c.stop(near[0])
	c.start(near[0])
	c.write("k", "v", 0)
	if p := near[0].node.cluster.State().Placement; p.PreferredLeaders != "" || !p.HadPreference {
		t.Errorf("the flag can undo the operator's change: %+v", p)
	}
}

func TestPreferenceSurvivesARestore(t *testing.T) {
	t.Parallel()
	c, dir := newRestoring(t, 3)
	storeBackup(t, dir, time.Hour, backupWith(t, 1, "v"))
	c.start(c.machines...)
	last := c.machines[2]
	until(t, "the preference to be set", func() bool {
		return last.node.cluster.SetPlacement(t.Context(), func(p *system.PlacementRecord) { p.PreferredLeaders = "node=" + last.name }) == nil
	})
	c.awaitBackup()
	c.lose(c.machines...)
	c.start(c.machines...)
	until(t, "the preference to apply", func() bool {
		return last.node.cluster.State().Placement.PreferredLeaders == "node="+last.name && last.node.cluster.IsOracle()
	})
}
