package member

import (
	"context"
	"maps"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/peer"
)

// founderElections is how many election timeouts a new cluster that has a quorum waits to meet more of its initial members.
const founderElections = 3

// awaitZones is system.Config.Zones. It waits only if zones are in use and can affect the placement.
func (m *Member) awaitZones(ctx context.Context) map[uint64]string {
	nodes := len(m.Roster.first)
	founders := m.awaitFounders(ctx, func(met []peer.Membership) bool {
		used := slices.ContainsFunc(met, func(f peer.Membership) bool { return f.Zone != "" })
		return !used || len(met) == nodes || nodes == m.c.Factor
	})
	zones := make(map[uint64]string)
	for node, f := range founders {
		zones[node] = f.Zone
	}
	return zones
}

// sharedVersion is system.Config.SharedVersion. The founders must be a majority, because a member that is too old stops.
func (m *Member) sharedVersion(ctx context.Context) uint32 {
	majority := len(m.Roster.first)/2 + 1
	founders := m.awaitFounders(ctx, func(met []peer.Membership) bool { return len(met) >= majority })
	if len(founders) < majority {
		return 0
	}
	version := m.Roster.foundingVersion
	for _, f := range founders {
		version = min(version, f.FoundingVersion)
	}
	return version
}

// awaitFounders returns Roster.founders when there are enough, a cluster exists, or founderElections have passed.
func (m *Member) awaitFounders(ctx context.Context, enough func(met []peer.Membership) bool) map[uint64]peer.Membership {
	ctx, cancel := context.WithTimeout(ctx, founderElections*m.c.Election)
	defer cancel()
	for {
		founders := m.Roster.founders()
		if enough(slices.Collect(maps.Values(founders))) || m.Cluster.ClusterID() != 0 || ctx.Err() != nil {
			return founders
		}
		timing.Sleep(ctx, m.c.Heartbeat)
	}
}

// founders returns the handshakes of this node and of the initial members that it has met.
func (r *Roster) founders() map[uint64]peer.Membership {
	r.mu.Lock()
	defer r.mu.Unlock()
	founders := map[uint64]peer.Membership{r.self: r.Says(r.self)}
	for node, h := range r.met {
		founders[node] = h.Membership
	}
	return founders
}

// metCluster reports whether an initial member has named a cluster ID in its latest handshake.
func (r *Roster) metCluster(id uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, h := range r.met {
		if id != 0 && h.Cluster == id {
			return true
		}
	}
	return false
}
