//go:build integration

package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/e2e/harness/seaweedfs"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// awaitOutput repeats a latchkey command until its output matches.
func (c *cluster) awaitOutput(want string, args ...string) {
	c.t.Helper()
	bin, err := harness.Server()
	c.must(err)
	c.until(want, func(context.Context) error {
		cmd := exec.CommandContext(c.bound(), bin, args...)
		cmd.Env = append(os.Environ(), "ETCDCTL_ENDPOINTS="+c.Nodes[0].Client)
		if out, _ := cmd.CombinedOutput(); !regexp.MustCompile("(?s)" + want).Match(out) {
			return fmt.Errorf("%q printed: %s", args, out)
		}
		return nil
	})
}

// awaitBackups waits until exactly two backups are complete, both after a sequence number. It returns the last number.
func (c *cluster) awaitBackups(url string, after uint64) (last uint64) {
	c.t.Helper()
	at, err := backup.ParseLocation(url)
	c.must(err)
	s, err := store.Open(at, os.Environ())
	c.must(err)
	c.until("two backups", func(ctx context.Context) error {
		clusters, err := store.Catalog(ctx, s)
		if err != nil {
			return err
		}
		for _, entries := range clusters {
			// A killed leader can leave an upload without a header, which pruning spares for an hour.
			e := slices.DeleteFunc(slices.Clone(entries), func(e store.Entry) bool {
				if e.Complete {
					return false
				}
				summary, err := store.Verify(ctx, s, e.ID)
				return errors.Is(err, backup.ErrDamaged) && summary.Revision == 0
			})
			if len(e) == 2 && e[0].Complete && e[1].Complete && e[0].Sequence > after {
				last = e[1].Sequence
				return nil
			}
		}
		return fmt.Errorf("backups %v", clusters)
	})
	return last
}

// A cluster backs up to S3 in several parts, is lost, and is restored from the prefix with each node storing half of the data.
func TestScheduledBackupsToS3(t *testing.T) {
	t.Parallel()
	const shards, rounds, size = 2, 9, 1 << 20
	endpoint := "?endpoint=" + seaweedfs.Serve(t)
	url := "s3://backups/prod/eu" + endpoint
	c := layNodes(t, shards, nil, faults.Options{Nodes: 2, Args: []string{"--backup-url", url, "--backup-interval=1s", "--backup-keep=2", "--replication-factor=1"}})
	c.must(c.Start(c.bound()))
	c.awaitBackups(url, 1)
	c.awaitOutput("enforce", "quota", "set", "tenant/", "--keys=7")
	c.awaitOutput("Dead after: +7m", "placement", "set", "--dead-after=7m")
	var leases []clientv3.LeaseID
	for i := range rounds {
		lease, err := c.clients[0].Grant(c.bound(), 3600)
		c.must(err)
		leases = append(leases, lease.ID)
		for _, key := range inShards(shards, fmt.Sprint("big", i)) {
			_, err := c.clients[0].Put(c.bound(), key, strings.Repeat("x", size), clientv3.WithLease(lease.ID))
			c.must(err)
		}
	}
	c.awaitOutput(` 18 +19 MB.*Shards: +2.*factor: +1.*7m0s.*"tenant/"`, "snapshot", "status", url)
	for _, n := range c.Nodes {
		c.must(n.Lose())
	}
	for _, n := range c.Nodes {
		c.must(n.Restore(c.bound(), url))
		if stored, err := n.Stored(); err != nil || stored/size != rounds || strings.Contains(n.Log(), seaweedfs.Secret) {
			t.Errorf("%s stores %d bytes, or has logged the secret: %v", n.Name, stored, err)
		}
	}
	c.must(c.Start(c.bound()))
	c.awaitOutput("0 of 7", "quota", "list")
	c.awaitOutput("factor: +1.*Dead after: +7m", "placement", "status")
	c.awaitOutput("2 clusters", "snapshot", "status", url)
	c.awaitOutput("no verified", "snapshot", "status", "s3://backups/prod"+endpoint)
	c.awaitOutput("bucket does not exist", "snapshot", "status", "s3://missing"+endpoint)

	// A shard that moves to a node which did not load it arrives whole, and its keys still end with their leases.
	c.awaitOutput(`SHARD`, "shard", "move", "3", "n2", "n1")
	for i, lease := range leases {
		got, err := c.clients[0].Get(c.bound(), inShards(shards, fmt.Sprint("big", i))[1])
		c.must(err)
		_, err = c.clients[0].Revoke(c.bound(), lease)
		c.must(err)
		if got.Count != 1 || len(got.Kvs[0].Value) != size || c.count("") != int64(shards*(rounds-i-1)) {
			t.Errorf("lease %d: its value is missing, or its keys remain", i)
		}
	}
}

// Another node takes over the schedule, despite an empty upload. A new cluster with a hold is not held back.
func TestScheduledBackupsOutliveTheLeader(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := layNodes(t, 1, nil, faults.Options{Nodes: 3, Args: []string{"--backup-url", dir, "--backup-interval=1s", "--backup-keep=2", "--hold-cluster-version"}})
	c.must(c.Start(c.bound()))
	c.awaitOutput("No upgrade is pending", "upgrade", "status")
	last := c.awaitBackups(dir, 0)
	leader := slices.IndexFunc(c.Nodes, func(n *faults.Node) bool {
		age, err := n.Metric(c.bound(), "latchkey_backup_age_seconds")
		return err == nil && !math.IsInf(age, 1)
	})
	if leader < 0 {
		t.Fatal("no node reports the age of a backup")
	}
	resp, err := c.clients[leader].Get(c.bound(), "key")
	c.must(err)
	c.must(c.Nodes[leader].Kill())
	unstarted := store.NextID(resp.Header.ClusterId, 0, nil)
	c.must(os.WriteFile(filepath.Join(dir, unstarted.Name()), nil, 0o600))
	c.awaitBackups(dir, last)
}
