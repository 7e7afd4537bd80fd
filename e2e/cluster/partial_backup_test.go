//go:build integration

package cluster

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// Six nodes hold four shards with a replication factor of 3, so each node lacks two. Under load, one node makes a
// backup, and then all are killed. The directories are recovered, and the backup is restored on six nodes.
func TestBackupAndRecoveryWithAFactor(t *testing.T) {
	const shards, leases = 4, 32
	c := layNodes(t, shards, nil, faults.Options{Nodes: 6, Args: []string{"--replication-factor", "3"}})
	c.must(c.Start(c.bound()))
	c.awaitFactor(3)
	_, err := c.clients[0].UserAdd(c.bound(), "alice", "secret")
	c.must(err)
	for i := range leases {
		lease, err := c.clients[i%6].Grant(c.bound(), 3600)
		c.must(err)
		for _, key := range inShards(shards, fmt.Sprint("leased", i)) {
			_, err := c.clients[i%6].Put(c.bound(), key, "", clientv3.WithLease(lease.ID))
			c.must(err)
		}
	}
	l := c.load()
	l.run()
	defer l.end()
	together := inShards(shards, "together")
	c.until("a cross-shard transaction", func(ctx context.Context) error { return c.putTogether(ctx, together, 0) })
	writing, stop := context.WithCancel(t.Context())
	defer stop()
	l.wg.Go(func() {
		for n := 1; writing.Err() == nil; n++ {
			_ = c.putTogether(writing, together, n) // each outcome leaves the keys equal
		}
	})
	before := make([]int64, len(l.keys))
	for i := range before {
		before[i] = l.acked[i].Load()
	}
	backup := c.saveBackup(c.clients[0])
	for _, n := range c.Nodes {
		c.must(n.Kill())
	}
	stop()
	l.end()

	c.recoverCopysets(l)

	for _, n := range c.Nodes {
		c.must(n.Lose())
		c.must(n.Restore(c.bound(), backup))
	}
	c.must(c.Start(c.bound()))
	c.awaitFactor(3)
	for _, client := range []*clientv3.Client{c.clients[0], c.clients[5]} {
		all, err := client.Get(c.bound(), "", clientv3.WithFromKey())
		c.must(err)
		values, leased := make(map[string]string), 0
		for _, kv := range all.Kvs {
			values[string(kv.Key)] = string(kv.Value)
			if strings.Contains(string(kv.Key), "leased") {
				leased++
				if life, err := client.TimeToLive(c.bound(), clientv3.LeaseID(kv.Lease)); err != nil || life.GrantedTTL != 3600 {
					t.Errorf("the lease of %s: %v, %v", kv.Key, life, err)
				}
			}
		}
		if leased != leases*shards {
			t.Errorf("%d keys with leases, want %d", leased, leases*shards)
		}
		for i, key := range l.keys {
			if n, _ := strconv.ParseInt(values[key], 10, 64); n < before[i] {
				t.Errorf("%s is %d, and %d was acknowledged before the backup", key, n, before[i])
			}
		}
		for _, key := range together {
			if values[key] == "" || values[key] != values[together[0]] {
				t.Errorf("the backup is not of one revision: %s is %q, and %s is %q", key, values[key], together[0], values[together[0]])
			}
		}
	}
}

// While one copyset has no quorum, the status names its shard, and a backup fails instead of hanging in the
// client's retries.
func TestBackupWhileACopysetIsDown(t *testing.T) {
	t.Parallel()
	c := layNodes(t, 2, nil, faults.Options{Nodes: 6, Args: []string{"--replication-factor", "3"}})
	c.must(c.Start(c.bound()))
	c.awaitFactor(3)
	c.must(c.Nodes[4].Kill())
	c.must(c.Nodes[5].Kill())
	admin := latchkeyv1.NewPlacementClient(c.clients[0].ActiveConnection())
	c.until("a warning", func(ctx context.Context) error {
		status, err := admin.GetPlacement(ctx, &latchkeyv1.GetPlacementRequest{})
		if warnings := strings.Join(status.GetWarnings(), "\n"); err == nil && !strings.Contains(warnings, "shard 3 is unavailable: it has no quorum without n5,n6") {
			return fmt.Errorf("warnings %q", warnings)
		}
		return err
	})
	stream, err := c.clients[0].Snapshot(c.bound())
	if err == nil {
		defer stream.Close()
		_, err = io.Copy(io.Discard, stream)
	}
	if err == nil || !strings.Contains(err.Error(), "cannot take a backup") {
		t.Errorf("the backup: %v", err)
	}
}

// putTogether writes a number to some keys in one transaction.
func (c *cluster) putTogether(ctx context.Context, keys []string, n int) error {
	var puts []clientv3.Op
	for _, key := range keys {
		puts = append(puts, clientv3.OpPut(key, strconv.Itoa(n)))
	}
	_, err := c.clients[4].Txn(ctx).Then(puts...).Commit()
	return err
}

// awaitFactor waits until each shard has so many replicas.
func (c *cluster) awaitFactor(factor int) {
	c.t.Helper()
	admin := latchkeyv1.NewPlacementClient(c.clients[0].ActiveConnection())
	c.until("the shards to have their replicas", func(ctx context.Context) error {
		list, err := admin.ListShards(ctx, &latchkeyv1.ListShardsRequest{})
		if err != nil || !slices.ContainsFunc(list.GetShards(), func(s *latchkeyv1.Shard) bool { return len(s.GetReplicas()) != factor }) {
			return err
		}
		if _, err := admin.SetPlacement(ctx, &latchkeyv1.SetPlacementRequest{WindowSeconds: new(int64(2))}); err != nil {
			return err
		}
		return fmt.Errorf("shards %v", list.GetShards())
	})
}

func (c *cluster) saveBackup(client *clientv3.Client) (path string) {
	c.t.Helper()
	stream, err := client.Snapshot(c.bound())
	c.must(err)
	defer stream.Close()
	content, err := io.ReadAll(stream)
	c.must(err)
	path = filepath.Join(c.dir, "backup.db")
	c.must(os.WriteFile(path, content, 0o600))
	return path
}

// recoverCopysets recovers from two nodes of each copyset, and from one copyset alone.
func (c *cluster) recoverCopysets(l *lockLoad) {
	c.t.Helper()
	bin, err := harness.Server()
	c.must(err)
	latchkey := func(args ...string) (string, error) {
		cmd := exec.CommandContext(c.bound(), bin, args...)
		cmd.Dir = c.dir
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	restore := func(file string) *harness.Process {
		p := &harness.Process{T: c.t, Dir: filepath.Join(c.dir, file+".latchkey"), Addr: harness.FreeAddr(c.t)}
		if out, err := latchkey("snapshot", "restore", file, "--data-dir", p.Dir); err != nil {
			c.t.Fatalf("%v: %s", err, out)
		}
		p.Start()
		return p
	}
	if out, err := latchkey("recover", "n1", "n2", "n4", "n5", "--output", "whole.db"); err != nil || !strings.Contains(out, "no acknowledged write is missing") {
		c.t.Fatalf("from a majority of each copyset: %v: %s", err, out)
	}
	p := restore("whole.db")
	l.check(p, true)
	p.Kill()

	half := []string{"recover", "n1", "n2", "n3", "--output", "half.db"}
	if out, err := latchkey(half...); err == nil || !strings.Contains(out, `["n4" "n5" "n6"]`) {
		c.t.Fatalf("from one copyset: %v: %s", err, out)
	}
	out, err := latchkey(append(half, "--drop-missing")...)
	if err != nil || strings.Count(out, "DROPPED") != 2 || strings.Contains(out, "no acknowledged write is missing") {
		c.t.Fatalf("from one copyset, with --drop-missing: %v: %s", err, out)
	}
	p = restore("half.db")
	defer p.Kill()
	client := p.Client()
	defer client.Close()
	for i, key := range inShards(c.shards, "leased0") {
		got, err := client.Get(c.bound(), key)
		c.must(err)
		if survives := i%2 == 0; survives != (got.Count == 1) {
			c.t.Errorf("%s after --drop-missing: %v", key, got.Kvs)
		}
	}
}
