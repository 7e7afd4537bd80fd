//go:build integration

package node

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/backup/restore"
)

const allowEmpty = "--allow-empty-cluster"

// The first node lists only itself and loses its data. Its members' calls fail early in the handshake.
func TestWipedFirstNodeRejoins(t *testing.T) {
	t.Parallel()
	for _, history := range []string{"restored", "replaced"} {
		t.Run(history, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3, stateAuto, secretToken)
			old, _ := c.divide(1)
			m, losses := old[0], 2
			if history == "restored" {
				c.restore(m)
				losses = 1
			}
			c.start(c.machines...)
			c.awaitVoters()
			c.put("k", "v")
			for range losses {
				c.stop(m)
				m.wipe()
				c.start(m)
				if m.node.cluster.ClusterID() != c.machines[1].node.cluster.ClusterID() {
					t.Fatal("the wiped node has created a second cluster")
				}
				c.awaitVoters()
			}
			c.holds("k", "v")
		})
	}
}

// A wiped node that cannot join waits, whatever its flags.
func TestCalledNodeCreatesNoCluster(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{
		"state new":     nil,
		"another token": {stateAuto, "--initial-cluster-token=forgotten"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 1, secretToken)
			m := c.machines[0]
			c.start(m)
			c.grow("n1")
			c.stop(m)
			m.wipe()
			m.flags = append(m.flags, flags...)
			_, stop := c.waits("a member of an existing cluster has called", m)
			c.stop(c.machines[1])
			stop()
			if flags == nil {
				_, stop = c.waits("called this node before its restart", m)
				stop()
			}
			check(t, m.launch(nil, allowEmpty))
		})
	}
}

// backedUp starts the cluster, waits for a verified backup in dir, and wipes all nodes.
func (c *cluster) backedUp(dir string) {
	c.t.Helper()
	c.start(c.machines...)
	until(c.t, "a backup", func() bool {
		verified, _ := filepath.Glob(filepath.Join(dir, "*.sha256"))
		return len(verified) > 0
	})
	c.stop(c.machines...)
	for _, m := range c.machines {
		m.wipe()
	}
}

// startsAtTheClock starts the cluster, and expects all revisions to be above the restore clock.
func (c *cluster) startsAtTheClock() {
	c.t.Helper()
	clock, _ := restore.FirstRevision(time.Now(), 1)
	c.start(c.machines...)
	for _, key := range []string{"a", "z"} {
		c.put(key, "v")
		got, err := c.machines[0].node.router.Range(c.t.Context(), &pb.RangeRequest{Key: []byte(key)})
		check(c.t, err)
		if rev := got.Kvs[0].ModRevision; rev <= clock {
			c.t.Errorf("%s was written at revision %d, want one above %d", key, rev, clock)
		}
	}
}

func TestEmptyNodesWaitBesideBackups(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{
		"new":  {"--hold-cluster-version"},
		"auto": {stateAuto, "--initial-splits=m", "--replication-factor=3"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join(t.TempDir(), "not yet created")
			c := newCluster(t, 3, append(flags, secretToken, "--backup-url", dir)...)
			c.backedUp(dir)
			// Only one node sees the backups, and the others are a majority.
			finder, others := c.machines[2], c.machines[:2]
			for _, m := range others {
				m.flags = append(m.flags, "--backup-url", t.TempDir())
			}
			_, stopFinder := c.waits("has a verified backup", finder)
			_, stopOthers := c.waits("has a verified backup", others...)
			stopOthers()
			stopFinder()
			finder.flags = append(finder.flags, allowEmpty)
			c.startsAtTheClock()
		})
	}
}

func TestBackupsDoNotDelayMembers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := newCluster(t, 3, secretToken, "--backup-url", dir)
	c.backedUp(dir)
	c.restore(c.machines...)
	c.start(c.machines...)
	m := c.machines[2]
	for _, m := range c.machines {
		c.stop(m)
		m.flags = append(m.flags, stateAuto)
		c.start(m)
	}
	c.awaitVoters()
	c.stop(m)
	m.wipe()
	c.start(m)
	c.awaitVoters()
}

// An unmounted destination is missing or empty, like that of a new cluster.
func TestTokensGrowWithoutTheDestination(t *testing.T) {
	t.Parallel()
	for _, unmounted := range []string{"missing", "empty"} {
		t.Run(unmounted, func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join(t.TempDir(), "backups")
			c := newCluster(t, 1, "--backup-url", dir)
			c.backedUp(dir)
			check(t, os.RemoveAll(dir))
			if unmounted == "empty" {
				check(t, os.Mkdir(dir, 0o700))
			}
			c.startsAtTheClock()
		})
	}
}

func TestUnlistableDestination(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "file")
	check(t, os.WriteFile(file, nil, 0o600))
	c := newCluster(t, 1, "--backup-url", file)
	_, stop := c.waits("cannot list --backup-url", c.machines...)
	stop()
	c.machines[0].flags = append(c.machines[0].flags, allowEmpty)
	c.startsAtTheClock()
}

func TestEmptyNodeAndS3(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	const name = "latchkey-0000000000000001-00000001-20260101T000000Z-0000000000000001.db"
	for _, test := range []struct {
		status     int
		body, want string
	}{
		{http.StatusOK, "<ListBucketResult></ListBucketResult>", ""},
		{http.StatusNotFound, "<Error><Code>NoSuchBucket</Code></Error>", ""},
		{http.StatusNotFound, "404 page not found", "not a valid S3 response"},
		{http.StatusOK, "<html><body>Down for maintenance</body></html>", "not a valid S3 response"},
		{http.StatusForbidden, "<Error><Code>AccessDenied</Code></Error>", "cannot list --backup-url"},
		{http.StatusOK, fmt.Sprintf("<ListBucketResult><Contents><Key>%s</Key></Contents><Contents><Key>%[1]s.sha256</Key></Contents></ListBucketResult>", name), name},
	} {
		s3 := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(test.status)
			fmt.Fprint(w, test.body)
		}))
		t.Cleanup(s3.Close)
		c := newCluster(t, 1, "--backup-url", "s3://backups?region=r&endpoint="+s3.URL)
		if test.want != "" {
			c.waits(test.want, c.machines...)
			continue
		}
		c.start(c.machines...)
		if rev := c.machines[0].node.cluster.State().Cluster.FirstRevision; rev == 0 {
			t.Error("a new cluster with --backup-url does not start at the restore clock")
		}
	}
}

func TestAutoRestoreWaitsForAMissingDirectory(t *testing.T) {
	t.Parallel()
	c, dir := newRestoring(t, 1)
	storeBackup(t, dir, time.Hour, backupWith(t, 1, "v"))
	check(t, os.Rename(dir, dir+".unmounted"))
	results, _ := c.waits("--backup-url does not exist", c.machines...)
	check(t, os.Rename(dir+".unmounted", dir))
	check(t, <-results)
	c.holds("k", "v")
}

func TestAutoRestoreWaitsForAMissingBucket(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	s3 := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "<Error><Code>NoSuchBucket</Code></Error>", http.StatusNotFound)
	}))
	t.Cleanup(s3.Close)
	c := newCluster(t, 1, stateAuto, secretToken, "--auto-restore", "--backup-url", "s3://backups?endpoint="+s3.URL)
	c.waits("--backup-url does not exist", c.machines...)
}

// The flag that permits a first installation must not prevent a later restore.
func TestAutoRestoreWithAllowEmpty(t *testing.T) {
	t.Parallel()
	c, dir := newRestoring(t, 1)
	check(t, os.WriteFile(dir+".file", nil, 0o600))
	m := c.machines[0]
	m.flags = append(m.flags, allowEmpty, "--backup-url", dir+".file")
	_, stop := c.waits("cannot list --backup-url", m)
	stop()
	check(t, os.Remove(dir+".file"))
	c.startsAtTheClock()
	c.awaitBackup()
	c.lose(m)
	c.start(m)
	c.holds("a", "v")
}
