package node

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/member"
	"github.com/latchkey-db/latchkey/internal/member/bootstrap"
	"github.com/latchkey-db/latchkey/internal/node/config"
	"github.com/latchkey-db/latchkey/internal/node/datadir"
	"github.com/latchkey-db/latchkey/internal/node/identity"
	"github.com/latchkey-db/latchkey/internal/peer"
)

// newGuard returns the guard against a second cluster. mesh is the configuration of the node's mesh.
func (n *Node) newGuard(c *config.Config, mesh peer.Config) *bootstrap.Guard {
	id := n.dir.Identity()
	secrets := []string{cmp.Or(id.JoinSecret, id.PeerSecret)}
	// A restart need not pass the token, so the default counts only if the directory has it too.
	if identity.PeerSecret(c.ClusterToken, "") == secrets[0] || c.ClusterToken != config.DefaultClusterToken {
		for _, given := range identity.JoinCredentials(c.ClusterToken) {
			if given.Secret != secrets[0] {
				secrets = append(secrets, given.Secret)
			}
		}
	}
	// A restored directory has its own members, and the flags may list more.
	others := slices.DeleteFunc(identity.FirstNodes(c), func(m datadir.Member) bool {
		same := func(first datadir.Member) bool { return config.SameURLs(first.PeerURLs, m.PeerURLs) }
		return m.Name == c.Name || slices.ContainsFunc(n.member.Roster.First(), same)
	})
	guard := bootstrap.Config{
		Dir: n.dir, Mesh: mesh, JoinSecrets: secrets, Initial: n.member.Roster.First(), Others: others,
		Listen: listenTime(c, mesh), AllowEmpty: c.AllowEmptyCluster, AutoRestore: c.Backup.AutoRestore,
	}
	if c.Backup.To != nil {
		guard.Backups = n.findBackups
	}
	n.sayAllowsEmpty(c)
	return bootstrap.New(guard)
}

func (n *Node) sayAllowsEmpty(c *config.Config) {
	if c.AllowEmptyCluster {
		n.log.Warn("--allow-empty-cluster lets this node replace a lost cluster by an empty one; remove the flag after the cluster has formed")
	}
}

// listenTime returns how long the members of an existing cluster may take to call this node.
func listenTime(c *config.Config, mesh peer.Config) time.Duration {
	fixedPort := func(u url.URL) bool { return u.Port() != "0" }
	remote := func(u url.URL) bool { return u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback() }
	switch {
	case !slices.ContainsFunc(c.ListenPeerURLs, fixedPort):
		return 0 // no member can know the address
	case c.ClusterState == config.AutoCluster, slices.ContainsFunc(c.ListenPeerURLs, remote), slices.ContainsFunc(c.AdvertisePeerURLs, remote):
		return mesh.Redial()
	}
	return peer.LoopbackRedial
}

// checkBootstrap returns when the node may initialize its directory and start Raft.
func (n *Node) checkBootstrap(ctx context.Context, o *Options) error {
	if n.discovers() {
		return n.discoverOrRestore(ctx, o)
	}
	if n.dir.Identity().Whole {
		ctx, cancel := context.WithTimeout(ctx, n.electionTimeout)
		defer cancel()
		if err := n.mesh.FindDuplicate(ctx); err != nil {
			return fmt.Errorf("%w: %w", ErrRefused, err)
		}
	}
	stop := n.member.SayWaitingForQuorum(ctx, n.mesh)
	defer stop()
	if n.awaitsRestoredPeers() {
		return n.checkRestored(ctx, o)
	}
	return n.guard.Check(ctx)
}

// watchForTwins logs an error, until ctx ends, while a member's address serves another cluster with the same
// token. The bootstrap check misses such a cluster if it is down. The node keeps serving, because it cannot
// know which of the two the clients use.
func (n *Node) watchForTwins(ctx context.Context) {
	periodic.Run(ctx, member.SilentElections*n.electionTimeout, func() {
		state := n.cluster.State()
		var probing sync.WaitGroup
		for id, m := range state.Nodes {
			if id == n.member.Roster.Self() || n.mesh.Reached(id) {
				continue
			}
			probing.Go(func() {
				if n.guard.HasTwin(ctx, m.PeerURLs, state.Cluster.ID) {
					n.log.Error("a member's address serves another cluster with the same token, and both can grant the same lock; "+
						"stop one of the clusters (see docs/troubleshooting.md)",
						slog.String("member", n.member.Roster.Name(id)), slog.Any("peer_urls", m.PeerURLs))
				}
			})
		}
		probing.Wait()
	})
}
