package k8slock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
	"github.com/latchkey-db/latchkey/internal/test/testbed"
)

func longWait(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	t.Cleanup(cancel)
	return ctx
}

// startNodes starts a cluster. If it has several nodes, the first is a follower.
func startNodes(t *testing.T, size int, flags ...string) []*faults.Node {
	t.Helper()
	binary, err := harness.Server()
	testbed.Check(t, err)
	c, err := faults.New(faults.Options{Binary: binary, Nodes: size, Dir: t.TempDir(), Args: flags})
	testbed.Check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	testbed.Check(t, c.Start(longWait(t)))
	follower := slices.IndexFunc(c.Nodes, func(n *faults.Node) bool {
		led, err := n.ShardsLed(t.Context())
		return err == nil && led == 0
	})
	if follower > 0 {
		return slices.Concat(c.Nodes[follower:], c.Nodes[:follower])
	}
	return c.Nodes
}

func dial(t *testing.T, addr string) *client.Client {
	t.Helper()
	c, err := client.Dial(client.Config{Endpoints: []string{addr}})
	testbed.Check(t, err)
	t.Cleanup(func() { _ = c.Close(t.Context()) })
	return c
}

// A Kubernetes Service chooses a node for each connection, and may choose the frozen one several times.
func TestFrozenFollowerBehindOneAddress(t *testing.T) {
	t.Parallel()
	const lease = 15 * time.Second
	nodes, terms := startNodes(t, 3), make(chan term, 1)
	follower := nodes[0]
	service := harness.NewBalancer(t, follower.Client, follower.Client, follower.Client, nodes[1].Client, nodes[2].Client)
	campaign(t, &testbed.Host{Client: dial(t, service.Addr)}, lease, terms)
	leader := testbed.Receive(t, terms)
	testbed.Check(t, follower.Freeze())

	// The frozen node may have forwarded one renewal. The third shows that the second was acknowledged.
	renewals := harness.Dial(t, nodes[1].Client).Watch(longWait(t), "controller")
	for range 3 {
		select {
		case <-leader.ended:
			t.Fatal("a frozen follower has ended the term")
		case resp := <-renewals:
			if len(resp.Events) == 0 {
				t.Fatalf("no renewal: %v", resp.Err())
			}
		}
	}
	if now := leader.lock.Token(); now != leader.token {
		t.Errorf("the token is %d, and was %d", now, leader.token)
	}
}

// loginFor enables authentication, and returns the client of a user who may access only one key.
func loginFor(t *testing.T, addr, key string) *clientv3.Client {
	t.Helper()
	root, ctx := harness.Dial(t, addr), longWait(t)
	check := func(_ any, err error) {
		t.Helper()
		testbed.Check(t, err)
	}
	for _, name := range []string{"root", "app"} {
		check(root.RoleAdd(ctx, name))
		check(root.UserAdd(ctx, name, "secret"))
		check(root.UserGrantRole(ctx, name, name))
	}
	check(root.RoleGrantPermission(ctx, "app", key, "", clientv3.PermissionType(clientv3.PermReadWrite)))
	check(root.AuthEnable(ctx))
	etcd, err := clientv3.New(clientv3.Config{
		Endpoints: []string{addr}, Username: "app", Password: "secret", Logger: etcdlog.New(slog.New(slog.DiscardHandler)),
	})
	testbed.Check(t, err)
	t.Cleanup(func() { _ = etcd.Close() })
	return etcd
}

func TestRenewalsAreCompactedByDefault(t *testing.T) {
	t.Parallel()
	const recordSize, recordsInQuota, retained = 20_000, 50, 40
	for name, prefix := range map[string]string{"plain": "", "namespace": "app/"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			follower := startNodes(t, 3, fmt.Sprint("--quota-backend-bytes=", recordsInQuota*recordSize), "--bcrypt-cost=4")[0]
			etcd := loginFor(t, follower.Client, prefix+"controller")
			if prefix != "" {
				etcd.KV = namespace.NewKV(etcd.KV, prefix)
			}
			l := New(client.New(etcd), "controller", strings.Repeat("a", recordSize))
			var revisions []int64
			for i := range 2 * recordsInQuota {
				if i == recordsInQuota {
					testbed.Check(t, follower.Kill())
					testbed.Check(t, follower.Launch())
					testbed.Check(t, follower.AwaitHealthy(longWait(t)))
				}
				testbed.Check(t, l.Update(t.Context(), record(l.identity)))
				revisions = append(revisions, l.mod)
				if i >= retained { // real renewals are too slow to outrun the compaction
					awaitCompacted(t, etcd, revisions[i-retained])
				}
			}
		})
	}
}

func awaitCompacted(t *testing.T, kv clientv3.KV, revision int64) {
	t.Helper()
	ctx := longWait(t)
	testbed.Check(t, harness.UntilDone(ctx, func() error {
		_, err := kv.Get(ctx, "controller", clientv3.WithRev(revision))
		if errors.Is(err, rpctypes.ErrCompacted) {
			return nil
		}
		return errors.Join(fmt.Errorf("revision %d is not compacted", revision), err)
	}))
}
