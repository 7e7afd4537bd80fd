//go:build integration

package node

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/node/config"
)

const (
	acquireAsA = `{"lock_key":%q,"client_id":"a","lease_time_ms":600000}`
	heldByA    = `{"lock_key":%q,"client_id":"a","fencing_token":%d}`
)

// outlivesItsEntry checks that client a keeps an inherited lock, and gets a token above some other one only after the release.
func (u *lockUser) outlivesItsEntry(name string, inherited, above int64) {
	u.Helper()
	for range u.c.machines {
		u.post(409, "locks/acquire", acquireAsA, name)
	}
	u.post(200, "locks/renew", heldByA, name, inherited)
	u.post(200, "locks/release", heldByA, name, inherited)
	if got := u.post(200, "locks/acquire", acquireAsA, name).num("fencing_token"); got <= above {
		u.Errorf("token %d follows %d", got, above)
	}
}

func TestNoAcquireReturnsARestoredToken(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.start(c.machines...)
	m, u := c.machines[0], &lockUser{T: t, c: c}
	token := u.post(200, "locks/acquire", acquireAsA, "l").num("fencing_token")
	var file bytes.Buffer
	check(t, backup.Seal(&file, func(w io.Writer) error { return m.node.router.WriteCurrentSnapshot(t.Context(), w) }))
	for _, splits := range []string{"", "m"} {
		for _, how := range []datadir.Restore{{ClockAbove: token + 1}, {Bump: 1000}, {Bump: 1000, MarkCompacted: true}, {}, {FromEtcd: true}} {
			c.lose(m)
			cfg, err := config.Parse(append(m.flags, "--initial-splits="+splits), nil)
			check(t, err)
			check(t, Restore(cfg, m.state, copyOf(file.Bytes()), how))
			c.start(m)
			if !how.FromEtcd {
				u.outlivesItsEntry("l", token, token+how.Bump)
			} else if got := u.post(200, "locks/acquire", acquireAsA, "l").num("fencing_token"); got != token {
				t.Errorf("a migrated holder's token changed from %d to %d", token, got)
			}
		}
	}
}

func TestLeasesExpireDuringTheGracePeriod(t *testing.T) {
	t.Parallel()
	c, dir := newRestoring(t, 3)
	c.machines[1].flags = append(c.machines[1].flags, "--auto-restore-grace=5s") // the longest applies on all nodes
	var file bytes.Buffer
	check(t, backup.Save(&file, 1, func(b *backup.Writer) error {
		b.Layout(backup.Layout{Splits: [][]byte{[]byte("m")}, Placement: backup.Placement{Factor: 1}})
		b.Lease(&pb.LeaseGrantRequest{ID: 1, TTL: 5})
		b.Lease(&pb.LeaseGrantRequest{ID: 2, TTL: 600})
		for i, key := range []string{"a0", "a1", "a2", "z0", "z1", "z2"} {
			b.Key(&mvccpb.KeyValue{Key: []byte(key), Lease: int64(i % 3), CreateRevision: 1, ModRevision: 1, Version: 1})
		}
		return nil
	}))
	storeBackup(t, dir, time.Hour, file.Bytes())
	c.start(c.machines...)
	n := c.machines[0].node
	got, err := n.router.Range(t.Context(), &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte{0}, Revision: n.cluster.State().Cluster.FirstRevision})
	check(t, err)
	var left []string
	for _, kv := range got.Kvs {
		left = append(left, string(kv.Key))
	}
	if fmt.Sprint(left) != "[a0 a2 z0 z2]" {
		t.Errorf("the cluster started with the keys %v", left)
	}
	(&lockUser{T: t, c: c}).post(403, "sessions/renew", `{"session_id":"1"}`)
}

func TestOldVolumesReturn(t *testing.T) {
	t.Parallel()
	for _, splits := range []string{"", "m"} {
		t.Run("splits="+splits, func(t *testing.T) {
			t.Parallel()
			disks := t.TempDir()
			c, _ := newRestoring(t, 3)
			u, last := &lockUser{T: t, c: c}, int64(0)
			for i, volume := range []string{"data", "root", "data", "root"} {
				for _, m := range c.machines {
					m.dir, m.flags = filepath.Join(disks, volume, m.name), append(m.flags, "--initial-splits="+splits, "--backup-interval=1h")
				}
				c.start(c.machines...)
				token := u.post(200, "locks/acquire", acquireAsA, fmt.Sprint("l", i)).num("fencing_token")
				if token <= last {
					t.Fatalf("boot %d: token %d follows %d", i, token, last)
				}
				n := c.machines[0].node
				if last = token; i >= 2 {
					u.post(409, "locks/acquire", acquireAsA, fmt.Sprint("l", i-2))
					until(t, "the alert", func() bool { return measured(t, n)["latchkey_rollback_detected"] == 1 })
				}
				c.awaitBackupOf(n.cluster.State().Cluster.Rollback.Revision)
				c.stop(c.machines...)
			}
		})
	}
}

func TestRollbackIsDetectedLate(t *testing.T) {
	t.Parallel()
	for _, splits := range []string{"", "m"} {
		t.Run("splits="+splits, func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join(t.TempDir(), "backups")
			c := newCluster(t, 1, "--backup-url", dir, "--backup-interval=1s", "--initial-splits="+splits)
			c.start(c.machines...)
			c.awaitBackup()
			successor := c.machines[0].node.cluster.State().Cluster.FirstRevision + 1_000_000
			c.stop(c.machines...)
			storeBackup(t, dir, 0, backupWith(t, successor, "v"))
			check(t, os.Rename(dir, dir+".away"))
			check(t, os.Symlink(dir, dir)) // a loop fails every access
			c.start(c.machines...)
			n, u := c.machines[0].node, &lockUser{T: t, c: c}
			<-n.member.Rollback.Admitted()
			low := u.post(200, "locks/acquire", acquireAsA, "l").num("fencing_token")
			watchers := n.router.NewWatchGroup()
			defer watchers.Close()
			watchers.Add(1, mvcc.WatchOptions{Key: []byte("k"), Start: successor})

			check(t, os.Symlink(dir+".away", dir+".link"))
			check(t, os.Rename(dir+".link", dir))
			until(t, "the check", n.member.Rollback.Checked)
			u.outlivesItsEntry("l", low, successor)
			until(t, "the end of the watch", func() bool {
				b, _, _ := watchers.Poll()
				return b.CompactRev > successor
			})
		})
	}
}

func TestRollingRestartIgnoresAStagingCopy(t *testing.T) {
	t.Parallel()
	c, dir := newRestoring(t, 3)
	c.start(c.machines...)
	c.awaitBackup()
	n := c.machines[0].node
	storeBackup(t, dir, -time.Hour, backupWith(t, n.cluster.State().Cluster.FirstRevision+1e9, "v"))
	for _, m := range c.machines {
		c.stop(m)
		c.start(m)
		until(t, "the check", m.node.member.Rollback.Checked)
		if r := m.node.cluster.State().Cluster.Rollback; r.Revision != 0 {
			t.Fatalf("%s has recorded %+v", m.name, r)
		}
	}
}

// awaitBackupOf waits for a scheduled backup that includes a revision.
func (c *cluster) awaitBackupOf(revision int64) {
	n := c.machines[0].node
	until(c.t, "a backup", func() bool {
		all, _ := store.Candidates(c.t.Context(), n.destination)
		own := all[n.cluster.ClusterID()]
		return len(own) > 0 && own[0].Revision >= revision
	})
}

func TestReturnToADiskSnapshot(t *testing.T) {
	t.Parallel()
	for _, splits := range []string{"", "m"} {
		t.Run("splits="+splits, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 1, "--backup-url", t.TempDir(), "--backup-interval=1s", "--initial-splits="+splits)
			m, u := c.machines[0], &lockUser{T: t, c: c}
			m.dir = t.TempDir()
			c.start(m)
			held := u.post(200, "locks/acquire", acquireAsA, "held").num("fencing_token")
			c.stop(m)
			snapshot := t.TempDir()
			check(t, os.CopyFS(snapshot, os.DirFS(m.dir)))

			c.start(m)
			c.awaitBackupOf(u.post(200, "locks/acquire", acquireAsA, "backed up").num("fencing_token"))
			last := u.post(200, "locks/acquire", acquireAsA, "l").num("fencing_token")
			c.stop(m)

			m.dir = snapshot
			c.start(m)
			if token := u.post(200, "locks/acquire", acquireAsA, "l").num("fencing_token"); token <= last {
				t.Fatalf("token %d follows %d", token, last)
			}
			u.outlivesItsEntry("held", held, last)
			until(t, "the alert", func() bool { return measured(t, m.node)["latchkey_rollback_detected"] == 1 })
		})
	}
}

// The node has missed the writes in the backup. With a replication factor, it never receives them.
func TestLaggingNodeRecordsNoRollback(t *testing.T) {
	t.Parallel()
	for _, layout := range []string{"--initial-splits=", "--initial-splits=m", "--replication-factor=1"} {
		t.Run(layout, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3, "--backup-url", t.TempDir(), "--backup-interval=1s", layout)
			c.start(c.machines...)
			lagging := c.machines[2]
			if c.leader("k") == lagging.node {
				lagging = c.machines[1]
			}
			c.stop(lagging)
			written, err := direct.To(c.leader("k").router).Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
			check(t, err)
			c.awaitBackupOf(written.Header.Revision)
			c.start(lagging)
			check(t, lagging.node.member.Rollback.Check(t.Context()))
			if r := lagging.node.cluster.State().Cluster.Rollback; r.Revision != 0 {
				t.Errorf("the node has recorded %+v", r)
			}
		})
	}
}

func TestRollbackCheckPassesWithAuth(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, "--backup-url", t.TempDir(), "--bcrypt-cost=4")
	m := c.machines[0]
	c.start(m)
	enableTwinUser(t, pb.NewAuthClient(m.plainConn(t)))
	c.stop(m)
	c.start(m)
	until(t, "the node admits puts", func() bool {
		select {
		case <-m.node.member.Rollback.Admitted():
			return true
		default:
			return false
		}
	})
}
