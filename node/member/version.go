package member

import (
	"context"
	"log/slog"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/restoration"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/system"
)

// binaryInfo describes a node's binary.
type binaryInfo struct {
	// Supported is its system.Version.
	Supported uint32
	// Hold says that it was started with a hold on the cluster version.
	Hold bool
	// Oldest is its system.OldestVersion, or 0 for a release up to 1.3.
	Oldest uint32
}

// versionMethod serves AskVersion. The request is the version to announce, or 0.
var versionMethod = peercall.Node.Declare(107, "Version", peercall.AnyNode, (*peercall.Wire).Uint[uint32], func(w *peercall.Wire, v *binaryInfo) {
	w.Uint(&v.Supported)
	w.Bool(&v.Hold)
	if w.Optional(true) { // releases up to 1.3 omit the field
		w.Uint(&v.Oldest)
	}
})

// AskVersion returns the highest cluster version of a member's binary, and whether the member was started with a hold.
// If that version equals announce, the member first announces it in spite of the hold.
func (m *Member) AskVersion(ctx context.Context, node uint64, announce uint32) (supported uint32, hold bool, err error) {
	var v binaryInfo
	if node == m.Roster.self {
		v, err = m.serveVersion(ctx, announce)
	} else {
		v, err = versionMethod.Call(ctx, m.Network, node, announce)
	}
	return v.Supported, v.Hold, err
}

func (m *Member) serveVersion(ctx context.Context, announce uint32) (_ binaryInfo, err error) {
	if announce == system.Version {
		m.Cluster.ReleaseHold()
		err = m.Cluster.Announce(ctx, m.record())
	}
	return m.ownBinary(), err
}

func (m *Member) ownBinary() binaryInfo {
	return binaryInfo{Supported: system.Version, Oldest: system.OldestVersion, Hold: m.c.HoldVersion}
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
