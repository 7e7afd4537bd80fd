//go:build integration

package node

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/keyring"
	"github.com/latchkey-db/latchkey/system"
)

// finds waits until the check has the given result and all the findings.
func (c *cluster) finds(healthy bool, findings ...string) {
	c.t.Helper()
	until(c.t, "the check to find "+strings.Join(findings, "; "), func() bool {
		got, err := c.machines[0].node.member.Placement.Check(c.t.Context(), func(*system.State) ([]uint64, error) { return nil, nil })
		check(c.t, err)
		return got.GetOk() == healthy && !slices.ContainsFunc(findings, func(text string) bool { return !strings.Contains(got.String(), text) })
	})
}

func TestCheckFindsUnmetPreconditions(t *testing.T) {
	t.Parallel()
	c, dir := newRestoring(t, 3)
	storeBackup(t, dir, time.Hour, backupWith(t, 1, "v"))
	c.start(c.machines...)
	c.finds(true, "restored a backup automatically")
	m := c.machines[2]
	restart := func(flags ...string) {
		c.stop(m)
		check(t, m.launch(nil, flags...))
	}

	restart("--initial-cluster-token=another", listing(t, c.machines[1:]...))
	c.finds(false, "n2 would be unable to rejoin", "is not the cluster's token", "omits the member at http://"+c.machines[0].peers)
	if got := measured(t, m.node)["latchkey_recovery_blocked"]; got != 2 {
		t.Errorf("the metric has %v unmet preconditions, want 2", got)
	}

	restart(secretToken+"\n", "--auto-repair")
	c.finds(true, "n0,n1 and n2 differ in the spelling")

	file := filepath.Join(t.TempDir(), "file")
	check(t, os.WriteFile(file, nil, 0o600))
	restart("--auto-restore=false", "--backup-url", file)
	c.finds(false, "n2 cannot read its backups", "differ in --auto-restore")

	restart()
	for _, sound := range c.machines {
		until(t, sound.name+" to meet all preconditions", func() bool { return len(sound.node.preconditions.Unmet()) == 0 })
	}
	c.awaitBackup()
	storeBackup(t, dir, 0, backupWith(t, 1, "staging"))
	c.finds(false, "n0 would not restore this cluster", "n1 would not restore this cluster", "n2 would not restore this cluster")
}

func TestProbeRepair(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, stateAuto, secretToken, "--auto-repair")
	m := c.machines[2]
	m.setFree(500)
	c.start(c.machines...)
	check(t, m.node.probeRepair(m.node.cluster.State()))
	m.setFree(0)
	if err := m.node.probeRepair(m.node.cluster.State()); err == nil || !strings.Contains(err.Error(), "free disk space") {
		t.Errorf("on a full disk: %v", err)
	}
}

func TestCheckToken(t *testing.T) {
	for kind, id := range map[string]datadir.Identity{
		"created":  {PeerSecret: identity.PeerSecret("secret", "")},
		"restored": {PeerSecret: identity.PeerSecret("secret", "salt"), JoinSecret: identity.JoinSecret("secret", "salt")},
		"migrated": {PeerSecret: identity.MigratedSecret(identity.DeploymentID("secret", ""))},
	} {
		for c, want := range map[*config.Config]bool{
			{ClusterState: config.AutoCluster, ClusterToken: "secret"}:                       true,
			{ClusterState: config.AutoCluster, ClusterToken: "secret\n"}:                     true,
			{ClusterState: config.AutoCluster, ClusterToken: config.DefaultClusterToken}:     false,
			{ClusterState: config.ExistingCluster, ClusterToken: config.DefaultClusterToken}: true,
			{ClusterState: config.ExistingCluster, ClusterToken: "another"}:                  false,
		} {
			if err := checkToken(c, keyring.New(keyringConfig(c, id)), 3); (err == nil) != want {
				t.Errorf("%s cluster, state %v, token %q: %v", kind, c.ClusterState, c.ClusterToken, err)
			}
		}
	}
}
