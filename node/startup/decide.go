package startup

import (
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/config"
)

// mode is the way in which a node starts.
type mode string

const (
	// modeRepair asks the cluster to admit the node as its own replacement. Until a member has, the data stays in place.
	modeRepair mode = "repair"
	// modeJoin asks the listed members to admit the node as a member that an operator has added.
	modeJoin mode = "join"
	// modeDiscover probes the listed peers, and then joins their cluster or creates one with them.
	modeDiscover mode = "discover"
	// modeDiscoverOrRestore is modeDiscover, unless the empty nodes first agree to restore a backup.
	modeDiscoverOrRestore mode = "discover or restore"
	// modeRestored is modeInitialize for a restored node whose peers may be empty. It may then start alone.
	modeRestored mode = "restored"
	// modeInitialize completes a first start under the stored identity, after the bootstrap check.
	modeInitialize mode = "initialize"
	// modeResume restarts a member with its data, unless another process runs as that member.
	modeResume mode = "resume"
)

// directory is what a node knows about its data directory. The zero value describes an empty one.
type directory struct {
	// damaged says that the directory is marked for a repair, and that this start has not asked for one yet.
	damaged bool
	id      datadir.Identity
}

// decide returns how a node starts. A repair or join replaces the identity, so the node decides again afterwards.
//
// Invariant: a directory with data resumes, unless it is marked as damaged or its member was removed.
// Invariant: only a directory that has never belonged to a member restores a backup.
func decide(c *config.Config, dir directory) mode {
	id, auto := &dir.id, c.ClusterState == config.AutoCluster
	switch {
	case dir.damaged && c.AutoRepair:
		return modeRepair
	case auto && id.Successor != "": // the member was removed
		return modeDiscover
	case id.Whole:
		return modeResume
	case id.Restore != nil && auto:
		return modeRestored
	case id.Restore != nil, id.Joining:
		return modeInitialize
	case auto && c.Backup.AutoRestore:
		return modeDiscoverOrRestore
	case auto:
		return modeDiscover
	case c.ClusterState == config.ExistingCluster:
		return modeJoin
	}
	return modeInitialize
}
