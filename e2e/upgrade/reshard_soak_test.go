//go:build upgrade && soak

package upgrade

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/system"
)

// A split is refused while a node of the second release runs. After the upgrade it succeeds on the
// directories that the release wrote, and keeps their keys, history, leases and locks.
func TestSplitAfterUpgrade(t *testing.T) {
	before := secondRelease.server(t)
	now, err := harness.Server()
	succeed(t, err)
	for name, args := range map[string][]string{"one shard": nil, "two shards": {"--initial-splits", "key-2"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			dir := t.TempDir()
			program := filepath.Join(dir, "program")
			succeed(t, os.Symlink(before, program))
			c, err := faults.New(faults.Options{Binary: program, Nodes: 3, Dir: dir, Args: args})
			succeed(t, err)
			defer func() {
				succeed(t, c.Close())
				for _, n := range c.Nodes {
					if t.Failed() {
						t.Logf("log of %s:\n%s", n.Name, n.Log())
					}
				}
			}()
			succeed(t, c.Start(ctx))
			succeed(t, os.Remove(program))
			succeed(t, os.Symlink(now, program))
			splitAfterUpgrade(ctx, t, c)
		})
	}
}

func splitAfterUpgrade(ctx context.Context, t *testing.T, c *faults.Cluster) {
	t.Helper()
	clients, done, err := faults.DialEach(c)
	succeed(t, err)
	defer func() { _ = done() }()
	lease, err := clients[0].Grant(ctx, leaseMillis/1000)
	succeed(t, err)
	var revisions []int64
	for i := range 30 {
		op := clientv3.OpPut(fmt.Sprint("key-", i%8), fmt.Sprint(i), clientv3.WithLease(lease.ID))
		if i%5 == 0 {
			op = clientv3.OpDelete(fmt.Sprint("key-", i%8))
		}
		resp, err := clients[0].Txn(ctx).Then(op).Commit()
		succeed(t, err)
		revisions = append(revisions, resp.Header.Revision)
	}
	_, err = clients[0].Compact(ctx, revisions[10])
	succeed(t, err)
	history := func(client *clientv3.Client) (states []string) {
		for _, rev := range revisions[10:] {
			resp, err := client.Get(ctx, "key-", clientv3.WithPrefix(), clientv3.WithRev(rev))
			succeed(t, err)
			states = append(states, fmt.Sprint(resp.Kvs))
		}
		return states
	}
	want := history(clients[0])
	locks := &heldLocks{t: t, clients: clients}
	locks.check(ctx, len(c.Nodes))
	locks.check(ctx, len(c.Nodes))

	points := [][]byte{[]byte("held-1"), []byte("key-4")}
	split := func() error {
		for {
			history(clients[0]) // waits for the connection and for leaders
			_, err := faults.Split(ctx, clients[0], points...)
			if code := status.Code(err); code != codes.Unavailable && code != codes.Aborted {
				return err
			}
		}
	}
	for _, n := range c.Nodes {
		if n != c.Nodes[0] {
			if err := split(); status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "older version") {
				t.Fatalf("a split while %s is old: %v", n.Name, err)
			}
		}
		_, err := n.Terminate()
		succeed(t, err)
		succeed(t, n.Launch())
		succeed(t, c.AwaitHealthy(ctx))
	}
	succeed(t, harness.UntilDone(ctx, func() error {
		if v := version(ctx, t, c.Nodes[0]); v != system.Version {
			return fmt.Errorf("the cluster version is %v", v)
		}
		return nil
	}))
	succeed(t, split())

	for _, client := range clients {
		if diff := cmp.Diff(want, history(client)); diff != "" {
			t.Errorf("history at %v (-want +got):\n%s", client.Endpoints(), diff)
		}
	}
	locks.check(ctx, len(c.Nodes))
	locks.release(ctx)
	_, err = clients[1].Revoke(ctx, lease.ID)
	succeed(t, err)
	left, err := clients[2].Get(ctx, "key-", clientv3.WithPrefix())
	if succeed(t, err); left.Count != 0 {
		t.Errorf("keys outlive their lease: %v", left.Kvs)
	}
	report := &faults.Report{}
	succeed(t, faults.Compare(ctx, report, clients))
	for _, v := range report.Violations() {
		t.Error(v)
	}
}
