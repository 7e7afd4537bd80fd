package startup

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/bootstrap"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/metrics"
)

// newChecker returns the checker that prevents a second cluster. mesh is the configuration of the node's mesh.
func (f *Finder) newChecker(mesh peer.Config) *bootstrap.Checker {
	c, id := f.c.Flags, f.dir.Identity()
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
		return m.Name == c.Name || slices.ContainsFunc(f.member.Roster.First(), same)
	})
	check := bootstrap.Config{
		Dir: f.dir, Mesh: mesh, JoinSecrets: secrets, Initial: f.member.Roster.First(), Others: others,
		Listen: listenTime(c, mesh), AllowEmpty: c.AllowEmptyCluster, AutoRestore: c.Backup.AutoRestore, PublicToken: config.PublicToken(c.ClusterToken),
	}
	if c.Backup.To != nil {
		check.Backups = f.findBackups
	}
	WarnOfEmptyCluster(c, f.c.Log)
	return bootstrap.New(check)
}

// WarnOfEmptyCluster logs a warning if the node has --allow-empty-cluster.
func WarnOfEmptyCluster(c *config.Config, log *slog.Logger) {
	if c.AllowEmptyCluster {
		log.Warn("--allow-empty-cluster lets this node replace a lost cluster by an empty one; remove the flag after the cluster has formed")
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

// WatchForTwins logs an error, until ctx ends, while a member's address serves another cluster with the same
// token. The bootstrap check misses such a cluster if it is down. The node keeps serving, because it cannot
// know which of the two the clients use.
func (f *Finder) WatchForTwins(ctx context.Context) {
	periodic.Run(ctx, member.SilentElections*f.c.Flags.ElectionTimeout, func() {
		state := f.member.Cluster.State()
		var probing sync.WaitGroup
		for id, m := range state.Nodes {
			if id == f.member.Roster.Self() || f.mesh.Reached(id) {
				continue
			}
			probing.Go(func() {
				if f.checker.HasTwin(ctx, m.PeerURLs, state.Cluster.ID) {
					f.c.Log.Error("a member's address serves another cluster with the same token, and both can grant the same lock; "+
						"stop one of the clusters (see docs/operate/troubleshooting.md)",
						slog.String("member", f.member.Roster.Name(id)), slog.Any("peer_urls", m.PeerURLs))
				}
			})
		}
		probing.Wait()
	})
}

// findTimeout bounds an empty node's search for backups.
const findTimeout = 15 * time.Second

// findBackups is bootstrap.Config.Backups. It also updates the reason why an empty node waits.
func (f *Finder) findBackups(ctx context.Context) (found bootstrap.Backups, err error) {
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	found.Name, found.Revision, err = store.Highest(ctx, f.backups)
	if err == nil && found.Name == "" {
		found.Unverified, err = store.Unverified(ctx, f.backups)
	}
	from, to := metrics.WaitBackups, metrics.WaitJoin
	if err != nil || found != (bootstrap.Backups{}) {
		from, to = to, from
	}
	f.c.Waiting.Replace(from, to)
	return found, err
}
