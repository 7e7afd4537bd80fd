package node

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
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

func (n *Node) openDir(ctx context.Context) (err error) {
	n.dir, err = n.startup.OpenDir(ctx, n.migrate)
	return err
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
