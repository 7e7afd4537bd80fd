//go:build integration

package node

import (
	"bytes"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/system"
)

// The version must not rise between the admission of the node and its own announcement.
func TestHoldOutlastsALostVolume(t *testing.T) {
	t.Parallel()
	const held = system.Version - 1
	if held < system.OldestVersion {
		t.Skip("this binary serves only one cluster version, so it has none to hold")
	}
	c, dir := newRestoring(t, 3)
	var file bytes.Buffer
	check(t, backup.Save(&file, 1, func(b *backup.Writer) error {
		b.ClusterVersion(held)
		return nil
	}))
	storeBackup(t, dir, time.Hour, file.Bytes())
	for _, m := range c.machines {
		m.flags = append(m.flags, "--hold-cluster-version")
	}
	c.start(c.machines...)
	c.awaitVoters()
	holder, others := c.machines[0], c.machines[1:]
	for _, m := range others {
		_, _, err := m.node.member.AskVersion(t.Context(), m.idOf(), system.Version)
		check(t, err)
	}
	c.stop(holder)
	holder.wipe()
	c.start(holder)
	c.awaitVoters()
	if got := holder.node.cluster.State().Cluster.Version; got != held {
		t.Fatalf("the cluster version is %d", got)
	}
	_, _, err := holder.node.member.AskVersion(t.Context(), holder.idOf(), system.Version)
	check(t, err)
	until(t, "the end of the upgrade", func() bool { return holder.node.cluster.State().Cluster.Version == system.Version })
}
