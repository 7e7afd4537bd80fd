package member

import (
	"context"
	"log/slog"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/restoration"
	"github.com/latchkey-db/latchkey/router/remote"
	"github.com/latchkey-db/latchkey/system"
)

// AskVersion returns the highest cluster version of a member's binary, and whether the member was started with a hold.
// If that version equals announce, the member first announces it in spite of the hold.
func (m *Member) AskVersion(ctx context.Context, node uint64, announce uint32) (supported uint32, hold bool, err error) {
	if node == m.Roster.self {
		return m.serveVersion(ctx, announce)
	}
	v, err := remote.Version(ctx, m.Network, node, announce)
	return v.Supported, v.Hold, err
}

func (m *Member) serveVersion(ctx context.Context, announce uint32) (supported uint32, hold bool, err error) {
	if announce == system.Version {
		m.Cluster.ReleaseHold()
		err = m.Cluster.Announce(ctx, m.record())
	}
	return system.Version, m.c.HoldVersion, err
}

// logHold reminds the operator of an upgrade that is not finalized.
func (m *Member) logHold() {
	if s := m.Cluster.State(); max(s.Cluster.Version, s.Nodes[m.Roster.self].Version) < system.Version {
		m.log.Info("holding the cluster version; newer features stay off until latchkey upgrade finalize",
			slog.Any("cluster_version", s.Cluster.Version), slog.Int("supported", system.Version))
	}
}

// restoredVersion is system.Config.RestoredVersion.
func restoredVersion(id datadir.Identity) uint32 {
	if plan := restoration.PlanOf(id); plan != nil {
		return plan.Version
	}
	return 0
}
