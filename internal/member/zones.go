package member

import (
	"context"
	"maps"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// zoneElections is how many election timeouts a new cluster that has a quorum waits for the zones of its other nodes.
const zoneElections = 3

// awaitZones is system.Config.Zones. It waits only if zones are in use and can affect the placement.
func (m *Member) awaitZones(ctx context.Context) map[uint64]string {
	ctx, cancel := context.WithTimeout(ctx, zoneElections*m.c.Election)
	defer cancel()
	for {
		zones, nodes := m.Roster.firstZones(), len(m.Roster.first)
		used := slices.Max(slices.Collect(maps.Values(zones))) != ""
		if !used || len(zones) == nodes || nodes == m.c.Factor || m.Cluster.ClusterID() != 0 || ctx.Err() != nil {
			return zones
		}
		timing.Sleep(ctx, m.c.Heartbeat)
	}
}

// firstZones returns the zones of this node and of the first nodes that it has met.
func (r *Roster) firstZones() map[uint64]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	zones := maps.Clone(r.zones)
	zones[r.self] = r.zone
	return zones
}
