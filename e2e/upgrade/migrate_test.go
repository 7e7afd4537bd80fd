//go:build upgrade

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// The whole cluster of a release stops, and this version starts on its directories.
func TestDirectoriesOfEveryRelease(t *testing.T) {
	now, err := harness.Server()
	succeed(t, err)
	for _, r := range []release{firstRelease, secondRelease, thirdRelease, fourthRelease, fifthRelease, sixthRelease, seventhRelease, eighthRelease} {
		for _, l := range layoutsOf(r) {
			t.Run(fmt.Sprintf("%s/%+v", r, l), func(t *testing.T) {
				old := r.server(t) // before Parallel, so that no cluster runs beside the compiler
				t.Parallel()
				l.upgrade(t, old, now)
			})
		}
	}
}

// layoutsOf returns the layouts that are upgraded from a release. Most run only in the soak tier.
func layoutsOf(r release) []layout {
	if !testenv.Soak && r != latestRelease {
		return nil // internal/test/releases opens its stored directories in every tier
	}
	always := []layout{{nodes: 3, shards: 4, killed: true}}
	soak := []layout{
		{nodes: 1, shards: 1},
		{nodes: 1, shards: 4, killed: true},
		{nodes: 1, shards: 1, killed: true, compactedLog: r == firstRelease},
		{nodes: 3, shards: 1, killed: true},
		{nodes: 3, shards: 4},
	}
	if r != firstRelease && r != secondRelease {
		always = append(always, layout{nodes: 3, shards: 1, killed: true, resharded: true})
		soak = append(soak, layout{nodes: 3, shards: 4, resharded: true})
	}
	return testenv.Sized(always, slices.Concat(always, soak))
}

type layout struct {
	nodes, shards int
	killed        bool
	// compactedLog has the release write enough entries to record a snapshot.
	compactedLog bool
	// resharded has the release split shards online and drop replicas for a replication factor.
	resharded bool
}

func (l layout) upgrade(t *testing.T, before, now string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	dir := t.TempDir()
	program := filepath.Join(dir, "program")
	succeed(t, os.Symlink(before, program))
	c, err := faults.New(faults.Options{Binary: program, Nodes: l.nodes, Later: 1, Dir: dir, Args: []string{
		"--initial-splits=" + faults.Splits(l.shards), "--initial-cluster-token=secret", "--bcrypt-cost=4", fmt.Sprint("--log-shards=", l.shards),
	}})
	succeed(t, err)
	defer c.Close()
	succeed(t, c.Start(ctx))
	client := harness.Dial(t, c.Nodes[0].Client)
	defer client.Close()
	compacted, last := l.fill(ctx, t, client)
	want := contents(ctx, t, c.Nodes[0], compacted, last)

	for _, n := range c.Nodes {
		if !l.killed {
			_, err := n.Terminate()
			succeed(t, err)
		}
		succeed(t, n.Kill())
	}
	succeed(t, errors.Join(os.Remove(program), os.Symlink(now, program)))
	for range 2 {
		succeed(t, c.Close())
		succeed(t, c.Start(ctx))
		for _, n := range c.Nodes {
			if got := contents(ctx, t, n, compacted, last); got != want {
				t.Fatalf("%s has\n%s\nwant\n%s", n.Name, got, want)
			}
		}
	}
	if _, err := client.Get(ctx, "a"); !errors.Is(err, rpctypes.ErrUserEmpty) {
		t.Errorf("a read without a user: %v", err)
	}
	_, err = asRoot(t, c.Nodes[0]).AuthDisable(ctx)
	succeed(t, err)
	if put, err := client.Put(ctx, "a", "new"); err != nil || put.Header.Revision <= last {
		t.Errorf("a write after revision %d: %v, %v", last, put, err)
	}
	if l.resharded {
		awaitResharded(ctx, t, client)
	}
	report := &faults.Report{}
	succeed(t, c.AddLearner())
	succeed(t, c.CheckLearners(ctx, report))
	for _, v := range report.Violations() {
		t.Error(v)
	}
}

// fill writes history, leases and users. It returns the compacted revision and that of the last write.
func (l layout) fill(ctx context.Context, t *testing.T, c *clientv3.Client) (compacted, last int64) {
	t.Helper()
	do := func(_ any, err error) { t.Helper(); succeed(t, err) }
	put := func(key string, options ...clientv3.OpOption) {
		resp, err := c.Put(ctx, key, fmt.Sprint(last), options...)
		last = harness.Must(t, resp, err).Header.Revision
	}
	put("first")
	for i := 0; l.compactedLog && i < 21_000; i++ {
		put(fmt.Sprint("filler", i%10))
	}
	compacted = last
	do(c.Compact(ctx, compacted))
	for round := range 3 {
		granted, err := c.Grant(ctx, 3600)
		succeed(t, err)
		for _, key := range []string{"a", "h", "o", "z"} {
			put(fmt.Sprint(key, round), clientv3.WithLease(granted.ID))
			put(key)
			do(c.Txn(ctx).Then(clientv3.OpDelete(key), clientv3.OpPut(key+"/1", ""), clientv3.OpPut(key+"/2", "")).Commit())
		}
		if round == 1 {
			do(c.Revoke(ctx, granted.ID))
		}
		if round == 0 && l.resharded {
			reshard(ctx, t, c)
		}
	}
	put("last")
	do(c.UserAdd(ctx, "root", "password"))
	do(c.UserGrantRole(ctx, "root", "root"))
	do(c.RoleAdd(ctx, "reader"))
	do(c.RoleGrantPermission(ctx, "reader", "a", "b", clientv3.PermissionType(clientv3.PermRead)))
	do(c.AuthEnable(ctx))
	return compacted, last
}

func asRoot(t *testing.T, n *faults.Node) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{n.Client}, Username: "root", Password: "password", Logger: zap.NewNop()})
	succeed(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// contents describes everything that fill wrote, as one node serves it.
func contents(ctx context.Context, t *testing.T, n *faults.Node, compacted, last int64) string {
	t.Helper()
	c := asRoot(t, n)
	defer c.Close()
	var out strings.Builder
	for _, rev := range []int64{compacted, 0} {
		resp, err := c.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(rev))
		succeed(t, err)
		fmt.Fprintln(&out, resp.Header.ClusterId, resp.Kvs)
		for _, kv := range resp.Kvs {
			if kv.Lease != 0 {
				life, err := c.TimeToLive(ctx, clientv3.LeaseID(kv.Lease), clientv3.WithAttachedKeys())
				succeed(t, err)
				fmt.Fprintln(&out, life.ID, life.GrantedTTL, len(life.Keys))
			}
		}
	}
	role, err := c.RoleGet(ctx, "reader")
	succeed(t, err)
	fmt.Fprintln(&out, role.Perm)
	for resp := range c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(compacted+1)) {
		for _, e := range resp.Events {
			if fmt.Fprintln(&out, e.Type, e.Kv); e.Kv.ModRevision == last {
				return out.String()
			}
		}
	}
	t.Fatalf("the history of %s ends early:\n%s", n.Name, &out)
	return ""
}
