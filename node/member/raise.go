package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/remote"
	"github.com/latchkey-db/latchkey/system"
)

// See "Raising an older cluster" in docs/design/versions.md.

// ErrOldCluster is returned for a node that has left its cluster unchanged, because it may not raise its version.
var ErrOldCluster = errors.New("the cluster is older than a finalized 1.2")

// viaLatestRelease is the remedy for ErrOldCluster that avoids an outage.
const viaLatestRelease = "upgrade to 1.2 and run latchkey upgrade finalize first (see docs/operate/upgrading.md)"

// OldMemberError returns the ErrOldCluster of a node that has met a running member of an earlier release.
func OldMemberError(member string) error {
	return fmt.Errorf("%w, so it cannot upgrade while member %s runs an earlier release; this node's data is intact, and its old binary can start again; "+
		"either stop all nodes before you start them with this binary, or %s", ErrOldCluster, member, viaLatestRelease)
}

// HeldError returns the ErrOldCluster for a member that holds the cluster version.
func HeldError(member string) error {
	return fmt.Errorf("%w, so its upgrade cannot be rolled back, but member %s has --hold-cluster-version; "+
		"either remove the flag and start all nodes with this binary, or %s", ErrOldCluster, member, viaLatestRelease)
}

// peerVersion is a member's response to remote.Version.
type peerVersion struct {
	node uint64
	// supported is an upper bound for a node that is still starting, and 0 for a release that lacks the call.
	supported uint32
	hold      bool
	// err is nil if the member has responded.
	err error
}

// CheckPeers fails if a member runs a release before 1.2, unless the stored cluster version rules that out. It is called
// before Open, and changes nothing.
func (m *Member) CheckPeers(ctx context.Context, network peer.Network) error {
	if m.Roster.State().Cluster.Version >= system.OldestVersion {
		return nil
	}
	for _, v := range m.askVersions(ctx, network, false) {
		if v.err == nil && v.supported < system.OldestVersion {
			return OldMemberError(m.Roster.Name(v.node))
		}
	}
	return nil
}

// raiseVersion makes one attempt to raise an outdated cluster. The member must have passed a read barrier. If the
// cluster is still outdated and the error is nil, the caller must retry.
func (m *Member) raiseVersion(ctx context.Context) error {
	from := m.Cluster.State().Cluster.Version
	versions := m.askVersions(ctx, m.Network, true)
	if !m.Cluster.State().Outdated() {
		return nil // another member has raised the version
	}
	// This node comes first, so that an error names its own flag.
	versions = slices.Insert(versions, 0, peerVersion{node: m.Roster.self, supported: system.Version, hold: m.c.HoldVersion})
	_, replicas := m.Cluster.Replica().Voters()
	var voters []uint64
	for replicaID := range replicas {
		voters = append(voters, m.Cluster.NodeOf(replicaID))
	}
	allowed, err := mayRaise(versions, voters, m.Roster.Name)
	if err != nil {
		return err
	}
	if !allowed {
		timing.Sleep(ctx, m.c.Heartbeat)
		return nil
	}
	if err := m.Cluster.RaiseVersion(ctx, m.c.Identity().Migrated); err != nil {
		return err
	}
	m.log.Info("cluster version raised", slog.Any("from_version", from), slog.Int("cluster_version", system.OldestVersion))
	return nil
}

// mayRaise decides on a raise, from the responses of all members and the Raft voters of the system shard. An error
// forbids the raise, and false postpones it.
func mayRaise(versions []peerVersion, voters []uint64, name func(node uint64) string) (bool, error) {
	for _, v := range versions {
		if v.err == nil && v.supported < system.RaisingVersion {
			return false, OldMemberError(name(v.node))
		}
	}
	votes := 0
	for _, v := range versions {
		if v.hold {
			return false, HeldError(name(v.node))
		}
		if v.err == nil && slices.Contains(voters, v.node) {
			votes++
		}
	}
	return votes > len(voters)/2, nil
}

// askVersions asks all other members concurrently, for at most an election timeout. With retry, it repeats failed calls
// for that long, because a link may be about to connect.
func (m *Member) askVersions(ctx context.Context, mesh remote.Mesh, retry bool) []peerVersion {
	ctx, cancel := context.WithTimeout(ctx, m.c.Election)
	defer cancel()
	nodes := slices.DeleteFunc(m.Roster.Nodes(), func(node uint64) bool { return node == m.Roster.self })
	versions := make([]peerVersion, len(nodes))
	var asking sync.WaitGroup
	for i, node := range nodes {
		asking.Go(func() {
			versions[i] = askVersion(ctx, mesh, node)
			for retry && versions[i].err != nil && timing.Sleep(ctx, m.c.Heartbeat) {
				if next := askVersion(ctx, mesh, node); ctx.Err() == nil {
					versions[i] = next
				}
			}
		})
	}
	asking.Wait()
	return versions
}

func askVersion(ctx context.Context, mesh remote.Mesh, node uint64) peerVersion {
	v := peerVersion{node: node}
	v.supported, v.hold, v.err = remote.Version(ctx, mesh, node, 0)
	switch {
	case errors.Is(v.err, errors.ErrUnsupported):
		v.err = nil
	case errors.Is(v.err, raft.ErrStopped): // releases up to 1.2 respond so until they serve
		v.supported, v.err = system.OldestVersion, nil
	}
	return v
}
