package smoke

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Run(m)) }

// A lock and a cross-shard write survive the crash of the node that acknowledged them, and
// that node catches up after a restart.
func TestThreeNodes(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	binary, err := harness.Server()
	must(err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c, err := faults.New(faults.Options{Binary: binary, Nodes: 3, Dir: t.TempDir(), Args: []string{harness.SplitsFlag, "m"}})
	must(err)
	defer func() {
		if t.Failed() {
			for _, n := range c.Nodes {
				t.Logf("log of %s:\n%s", n.Name, n.Log())
			}
		}
		must(c.Close())
	}()
	must(c.Start(ctx))
	clients, closeClients, err := faults.DialEach(c)
	must(err)
	defer func() { must(closeClients()) }()
	mutexAt := func(node int) *concurrency.Mutex {
		session, err := concurrency.NewSession(clients[node], concurrency.WithTTL(600), concurrency.WithContext(ctx))
		must(err)
		return concurrency.NewMutex(session, "lock")
	}

	holder, rival := mutexAt(0), mutexAt(1)
	must(holder.Lock(ctx))
	written, err := clients[0].Txn(ctx).If(holder.IsOwner()).Then(clientv3.OpPut("a", "1"), clientv3.OpPut("z", "1")).Commit()
	must(err)

	must(c.Nodes[0].Kill())
	must(c.Nodes[1].AwaitHealthy(ctx))
	for _, key := range []string{"a", "z"} {
		got, err := clients[1].Get(ctx, key)
		must(err)
		if len(got.Kvs) != 1 || got.Kvs[0].ModRevision != written.Header.Revision {
			t.Fatalf("after the crash, key %s is %v, want revision %d", key, got.Kvs, written.Header.Revision)
		}
	}
	if err := rival.TryLock(ctx); !errors.Is(err, concurrency.ErrLocked) {
		t.Fatalf("TryLock of a held lock returned %v", err)
	}

	must(c.Nodes[0].Launch())
	must(c.AwaitHealthy(ctx))
	must(holder.Unlock(ctx))
	must(rival.TryLock(ctx))
	var report faults.Report
	must(faults.Compare(ctx, &report, clients))
	for _, v := range report.Violations() {
		t.Error(v)
	}
}
