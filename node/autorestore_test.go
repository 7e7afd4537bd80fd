//go:build integration

package node

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/system"
)

// backupWith returns a backup with the key k, of two shards with a factor of 3.
func backupWith(t *testing.T, revision int64, value string) []byte {
	t.Helper()
	var file bytes.Buffer
	check(t, backup.Save(&file, revision, func(b *backup.Writer) error {
		b.Layout(backup.Layout{Splits: [][]byte{[]byte("m")}, Placement: backup.Placement{Factor: 3}})
		b.Key(&mvccpb.KeyValue{Key: []byte("k"), Value: []byte(value), CreateRevision: 1, ModRevision: 1, Version: 1})
		return nil
	}))
	return file.Bytes()
}

// storeBackup makes a file look like a scheduled backup of some age.
func storeBackup(t *testing.T, dir string, age time.Duration, file []byte) {
	t.Helper()
	started := time.Now().Add(-age).Unix()
	id := store.ID{Cluster: 1, Sequence: uint64(started), Started: started}
	check(t, os.WriteFile(filepath.Join(dir, id.Name()), file, 0o600))
	check(t, os.WriteFile(filepath.Join(dir, id.ChecksumName()), nil, 0o600))
}

func newRestoring(t *testing.T, size int) (c *cluster, dir string) {
	t.Helper()
	dir = t.TempDir()
	return newCluster(t, size, stateAuto, secretToken, "--auto-restore", "--auto-restore-grace=0s", "--backup-interval=1s", "--backup-url", dir), dir
}

func (c *cluster) lose(machines ...*machine) {
	c.stop(machines...)
	for _, m := range machines {
		m.wipe()
	}
}

// awaitBackup waits for a scheduled backup that starts after the call.
func (c *cluster) awaitBackup() {
	now := time.Now().Unix()
	until(c.t, "a backup", func() bool {
		ids, _ := store.Complete(c.t.Context(), c.machines[0].node.destination)
		return len(ids) > 0 && ids[len(ids)-1].Started > now
	})
}

func TestAutoRestore(t *testing.T) {
	t.Parallel()
	c, dir := newRestoring(t, 3)
	storeBackup(t, dir, 3*time.Hour, backupWith(t, 1, "old"))
	storeBackup(t, dir, 2*time.Hour, backupWith(t, 2, "intact"))
	storeBackup(t, dir, time.Hour, bytes.Replace(backupWith(t, 3, "damaged"), []byte("damaged"), []byte("DAMAGED"), 1))
	c.startsAtTheClock()
	c.holds("k", "intact")

	// The destination now has the backups of two clusters.
	c.put("k", "second")
	c.awaitBackup()
	c.lose(c.machines...)
	c.startsAtTheClock()
	c.awaitVoters()
	if s := c.machines[0].node.cluster.State(); s.Placement.Factor != 3 || len(s.Shards) != 2 {
		t.Errorf("%d shards with a factor of %d", len(s.Shards), s.Placement.Factor)
	}
	c.holds("k", "second")

	// One lost volume is no reason for a restore.
	c.put("k", "third")
	c.lose(c.machines[1])
	c.start(c.machines[1])
	c.holds("k", "third")
}

func TestSurvivorBlocksTheRestore(t *testing.T) {
	t.Parallel()
	c, _ := newRestoring(t, 3)
	c.start(c.machines...)
	c.put("k", "v")
	c.awaitBackup()
	c.lose(c.machines[:2]...)
	results, _ := c.waits("n2: it has data", c.machines[:2]...)
	c.lose(c.machines[2]) // its calls must not block the restore for ever
	c.start(c.machines[2])
	check(t, <-results)
	check(t, <-results)
	c.holds("k", "v")
}

func TestUnlistedMemberBlocksTheRestore(t *testing.T) {
	t.Parallel()
	c, _ := newRestoring(t, 2)
	first, second := c.machines[0], c.machines[1]
	c.divide(1)
	c.start(c.machines...)
	c.awaitVoters()
	c.awaitBackup()
	c.lose(first)
	_, stop := c.waits("waiting until a cluster admits", first)
	c.lose(second)
	stop()
	_, stop = c.waits("the unlisted member at", first)
	stop()
	first.flags = append(first.flags, listing(t, first, second))
	c.start(c.machines...)
}

func TestAutoRestoreWithoutVerifiedBackups(t *testing.T) {
	t.Parallel()
	c, dir := newRestoring(t, 1)
	path := filepath.Join(dir, store.ID{Started: 1}.Name())
	check(t, os.WriteFile(path, backupWith(t, 1, "v"), 0o600))
	_, stop := c.waits("without a .sha256 file", c.machines...)
	stop()
	check(t, os.Remove(path))
	c.startsAtTheClock()
}

func TestRestoreWaitsForTheClock(t *testing.T) {
	t.Parallel()
	c, dir := newRestoring(t, 1)
	storeBackup(t, dir, -time.Hour, backupWith(t, 1, "v"))
	c.waits("clock is behind", c.machines...)
}

func (c *cluster) restoreByHand(m *machine, factor int, flags ...string) {
	c.t.Helper()
	cfg, err := config.Parse(append(m.flags, flags...), nil)
	check(c.t, err)
	check(c.t, Restore(cfg, m.state, copyOf(backupWith(c.t, 1, "by hand")), datadir.Restore{Plan: backup.Plan{Placement: backup.Placement{Factor: factor}}}))
}

func TestPartialRestore(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ restored, factor int }{{1, 3}, {2, 0}, {2, 3}} {
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			t.Parallel()
			c, dir := newRestoring(t, 3)
			storeBackup(t, dir, time.Hour, backupWith(t, 2, "scheduled"))
			for _, m := range c.machines[:test.restored] {
				c.restoreByHand(m, test.factor, "--initial-splits="+strings.Repeat("m", 16<<10)) // longer than a handshake
			}
			c.start(c.machines...)
			c.awaitVoters()
			c.holds("k", "by hand")
			c.put("k", "v")
			if got := c.machines[0].node.cluster.State().Cluster.Version; got != system.Version {
				t.Errorf("the cluster version is %d", got)
			}
		})
	}
}

func TestRestoredNodeCannotStartAlone(t *testing.T) {
	t.Parallel()
	for reason, restore := range map[string]func(*cluster, string){
		"only some shards": func(c *cluster, _ string) { c.restoreByHand(c.machines[0], 1, "--initial-splits=m") },
		"another token":    func(c *cluster, _ string) { c.restoreByHand(c.machines[0], 0, "--initial-cluster-token=other") },
		"was taken after": func(c *cluster, dir string) {
			c.restoreByHand(c.machines[0], 0)
			storeBackup(t, dir, -time.Minute, backupWith(t, 2, "later"))
		},
	} {
		c, dir := newRestoring(t, 2)
		restore(c, dir)
		c.begin(c.machines[1])
		c.waits(reason, c.machines[0])
	}
}

// The cluster starts at the backup's version, or at the oldest that this binary serves.
func TestAutoRestoreFinalizesNoHeldUpgrade(t *testing.T) {
	t.Parallel()
	const saved = system.Version - 1
	const held = max(saved, system.OldestVersion)
	c, dir := newRestoring(t, 3)
	var file bytes.Buffer
	check(t, backup.Save(&file, 1, func(b *backup.Writer) error {
		b.ClusterVersion(saved)
		return nil
	}))
	storeBackup(t, dir, time.Hour, file.Bytes())
	// Any majority can found the cluster before the third node has restored, so each must include a holding node.
	for _, m := range c.machines[:2] {
		m.flags = append(m.flags, "--hold-cluster-version")
	}
	c.start(c.machines...)
	c.awaitVoters()
	m := c.machines[0]
	if got := m.node.cluster.State().Cluster.Version; got != held {
		t.Errorf("the cluster version is %d", got)
	}
	for _, holding := range c.machines[:2] {
		_, _, err := holding.node.member.AskVersion(t.Context(), holding.idOf(), system.Version)
		check(t, err)
	}
	until(t, "the end of the upgrade", func() bool { return m.node.cluster.State().Cluster.Version == system.Version })
}
