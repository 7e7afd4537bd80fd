//go:build integration

package node

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"
)

// The snapshot's oracle has a limit above the tokens in the later backup.
func TestReturnToASnapshotOfARunningOracle(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, "--backup-url", t.TempDir(), "--backup-interval=1s", "--initial-splits=m")
	m, u := c.machines[0], &lockUser{T: t, c: c}
	m.state = vfs.NewCrashableMem()
	c.start(m)
	held := u.post(200, "locks/acquire", acquireAsA, "held").num("fencing_token")
	state, log := m.state.CrashClone(vfs.CrashCloneCfg{}), raftvfs.NewMem()
	_, err := raftvfs.Clone(m.raft, log, "/"+m.name, "/"+m.name)
	check(t, err)

	// A backup that began before the snapshot need not show the rollback, so wait for a second one.
	c.awaitBackupOf(u.post(200, "locks/acquire", acquireAsA, "first").num("fencing_token"))
	c.awaitBackupOf(u.post(200, "locks/acquire", acquireAsA, "second").num("fencing_token"))
	last := u.post(200, "locks/acquire", acquireAsA, "l").num("fencing_token")
	c.stop(m)

	m.state, m.raft = state, log
	c.start(m)
	u.outlivesItsEntry("held", held, last)
}

// A backup passes only the current limit, so that must be at least the limit in any earlier snapshot.
func TestOracleWithBackupsKeepsItsLimit(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, "--backup-url", t.TempDir(), "--initial-splits=m")
	m := c.machines[0]
	c.start(m)
	c.put("k", "v")
	before := m.node.cluster.State().Order.Limit
	resume := m.node.cluster.Release(t.Context())
	defer resume()
	if after := m.node.cluster.State().Order.Limit; after < before {
		t.Errorf("the limit fell from %d to %d", before, after)
	}
}
