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
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/system"
)

// See "Raising an older cluster" in docs/design/versions.md.

// ErrOldCluster is returned for a node that has left its cluster unchanged, because it may not raise its version.
var ErrOldCluster = errors.New("the cluster is older than a finalized 1.3")

// viaLatestRelease is the remedy for ErrOldCluster that avoids an outage.
const viaLatestRelease = "upgrade to 1.3 and run latchkey upgrade finalize first (see docs/operate/upgrading.md)"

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

// peerVersion is a member's response to versionMethod.
type peerVersion struct {
	// Versions is zero for a release that lacks the call, or that does not serve it while it starts.
	binaryInfo

	node uint64
	// err is nil if the member has responded.
	err error
}

// excludes reports whether this binary must not run beside the member. outdated is system.State.Outdated.
func (v peerVersion) excludes(outdated bool) bool {
	// A member that may serve an outdated cluster would survive the raise, but the raise would end its rollback.
	return v.err == nil && (v.Supported < system.OldestVersion || outdated && v.Oldest < system.OldestVersion)
}

// CheckPeers fails if a member of an earlier release runs, unless the cluster may have a version that this binary
// serves. It is called before Open, and changes nothing.
func (m *Member) CheckPeers(ctx context.Context, network peer.Network) error {
	stored := m.Roster.State()
	if stored.Cluster.Version >= system.OldestVersion {
		return nil
	}
	for _, v := range m.askVersions(ctx, network, false) {
		if v.excludes(stored.Outdated()) {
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
	own := m.ownBinary()
	// This node comes first, so that an error names its own flag.
	versions = slices.Insert(versions, 0, peerVersion{binaryInfo: own, node: m.Roster.self})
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
		if v.excludes(true) {
			return false, OldMemberError(name(v.node))
		}
	}
	votes := 0
	for _, v := range versions {
		if v.Hold {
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
func (m *Member) askVersions(ctx context.Context, mesh peercall.Mesh, retry bool) []peerVersion {
	ctx, cancel := context.WithTimeout(ctx, m.c.Election)
	defer cancel()
	nodes := m.Roster.others()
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

func askVersion(ctx context.Context, mesh peercall.Mesh, node uint64) peerVersion {
	v := peerVersion{node: node}
	v.binaryInfo, v.err = versionMethod.Call(ctx, mesh, node, 0)
	// Releases up to 1.2 return raft.ErrStopped until they serve. Later ones respond as soon as they take calls.
	if errors.Is(v.err, errors.ErrUnsupported) || errors.Is(v.err, raft.ErrStopped) {
		v.err = nil
	}
	return v
}
