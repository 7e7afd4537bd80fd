package node

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/latchkey-db/latchkey/internal/node/config"
	"github.com/latchkey-db/latchkey/internal/node/datadir"
	"github.com/latchkey-db/latchkey/internal/node/identity"
	"github.com/latchkey-db/latchkey/internal/raft"
)

func (n *Node) openDir(ctx context.Context, o *Options) error {
	self, ok := o.Config.InitialCluster[o.Config.Name]
	if !ok {
		return fmt.Errorf("initial cluster does not list node %q", o.Config.Name)
	}
	var join func(string) (datadir.Identity, error)
	if o.Config.ClusterState == config.ExistingCluster {
		join = func(instance string) (datadir.Identity, error) { return n.joinCluster(ctx, o, instance) }
	}
	var repair func(*datadir.Repairs) error
	if o.Config.AutoRepair {
		repair = func(r *datadir.Repairs) error { return n.awaitRepair(ctx, o, r) }
	}
	var err error
	n.dir, err = datadir.Open(datadir.Config{
		FS: o.StateFS, Path: o.Config.DataDir, LogShards: uint64(o.Config.LogShards), Repair: repair,
		Join: join, KeepInstance: n.auto, Migrate: n.migrate, Former: o.Config.EtcdDataDir, New: identity.New(o.Config, self, ""),
	})
	if err == nil {
		n.watchLateRepair(ctx)
	}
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
