//go:build integration

package node

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

func (m *machine) placementWarnings(t *testing.T) string {
	t.Helper()
	return strings.Join(m.node.member.Placing.Status(t.Context(), time.Second).GetWarnings(), "\n")
}

func TestNewClusterIsPlacedByZone(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"new", "auto"} {
		t.Run(state, func(t *testing.T) {
			c := newCluster(t, 6, "--replication-factor=3", "--initial-splits=g,m,t", "--initial-cluster-token=zones", "--initial-cluster-state="+state)
			for i, m := range c.machines {
				m.flags = append(m.flags, "--zone="+"aabbcc"[i:i+1])
			}
			c.start(c.machines...)
			s := c.service().State()
			for id, shard := range s.Shards {
				zones := make(map[string]bool)
				for _, node := range shard.Born {
					zones[s.Nodes[node].Zone] = true
				}
				if len(zones) != 3 {
					t.Errorf("shard %d started in the zones %q", id, slices.Sorted(maps.Keys(zones)))
				}
			}
		})
	}
}

func TestPlacementStatusWarnsOfZonesAndQuorum(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 4, "--replication-factor=3")
	for i, m := range c.machines {
		m.flags = append(m.flags, "--zone="+"abca"[i:i+1])
	}
	c.startPaused()
	first := c.machines[0]
	c.moveShard(2, c.machines[1].idOf(), c.machines[3].idOf())
	until(t, "the zone warning", func() bool {
		return strings.Contains(first.placementWarnings(t), "shard 2: no quorum if zone a fails, which has 2 of 3 voters (n0,n3)")
	})
	c.stop(c.machines[2:]...)
	until(t, "the quorum warning", func() bool {
		return strings.Contains(first.placementWarnings(t), "hears from 2 of 4 voters and needs 3, so no replica can move; start or reconnect n2,n3")
	})
}
