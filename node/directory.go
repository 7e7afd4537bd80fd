package node

import (
	"context"
	"fmt"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/ports"
	"github.com/latchkey-db/latchkey/node/startup"
)

// newStartup returns the component that finds the node's cluster.
func (n *Node) newStartup(o *Options) *startup.Startup {
	return startup.New(startup.Config{
		Flags: o.Config, FS: o.StateFS, RedirectPeers: o.RedirectPeers, Waiting: &n.metrics.Waiting, Log: n.log,
		OpenPorts: func() (ports.PeerTLS, error) { return n.openPortsEarly(o) },
		TakePeerListeners: func() []ports.Listener {
			taken := n.peerListeners
			n.peerListeners = nil
			return taken
		},
		ListenPeers: func() (err error) {
			n.peerListeners, err = ports.ListenPeers(o.Config)
			return err
		},
		Life: n.life, Fail: n.fail,
	})
}

func (n *Node) openDir(ctx context.Context, o *Options) (err error) {
	n.dir, err = n.startup.OpenDir(ctx, func(id *datadir.Identity, from, to string) error {
		if err := n.checkMigration(ctx, o, id); err != nil {
			return err
		}
		return n.migrate(id, from, to)
	})
	return err
}

// checkMigration applies the rules for raising an older cluster to a data directory of format 1. The member's own
// checks would come too late, because release 0.1 cannot open a converted directory.
func (n *Node) checkMigration(ctx context.Context, o *Options, id *datadir.Identity) error {
	secure, err := n.openPeerTLS(o)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, o.Config.ElectionTimeout)
	defer cancel()
	mesh := peer.Config{TLS: secure.Dialing, Redirect: o.RedirectPeers, Timeout: o.Config.ElectionTimeout, Log: n.log}
	var probes errgroup.Group
	for _, m := range id.Nodes {
		probes.Go(func() error {
			if m.ID != id.NodeID && peer.RunsFirstRelease(ctx, mesh, m.PeerURLs) {
				return member.OldMemberError(m.Name)
			}
			return nil
		})
	}
	if err := probes.Wait(); err != nil {
		return err
	}
	if o.Config.HoldClusterVersion {
		return member.HeldError(o.Config.Name)
	}
	return nil
}

// migrate converts a data directory of format 1. See datadir.Migration.
func (n *Node) migrate(id *datadir.Identity, from, to string) error {
	n.log.Info("migrating the data directory from format 1; the previous release cannot open it afterwards")
	for _, host := range []string{"system", "data"} {
		if err := raft.MigrateHost(filepath.Join(from, host), filepath.Join(to, host), n.log); err != nil {
			return err
		}
	}
	id.PeerSecret = identity.MigratedSecret(id.DeploymentID)
	return nil
}

// checkForceNewCluster accepts --force-new-cluster if there is no other member to remove.
func (n *Node) checkForceNewCluster(ctx context.Context) error {
	// The state may lack membership changes that are only in the log.
	if err := n.cluster.Replica().AwaitRecovered(ctx); err != nil {
		return err
	}
	if members := len(n.member.Roster.Nodes()); members > 1 {
		return &config.UsageError{Err: fmt.Errorf("--force-new-cluster is not supported on a cluster of %d members; "+
			"if its quorum is lost, run \"latchkey recover\" on the remaining data directories and restore the result", members)}
	}
	n.log.Warn("--force-new-cluster has no effect: this node is already the only member")
	return nil
}
