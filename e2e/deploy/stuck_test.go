//go:build integration && deploy

package deploy

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/fence"
)

// fillWithLocks adds 10,000 held locks, and 100 elections with a standby each. Their leases are never renewed.
func fillWithLocks(t *testing.T, s *harness.Served, etcd *clientv3.Client) {
	t.Helper()
	var leases [2]clientv3.LeaseID
	for i := range leases {
		lease, err := etcd.Grant(s.Bound(), 3600)
		leases[i] = harness.Must(t, lease, err).ID
	}
	for election := range 100 {
		var keys []clientv3.Op
		for i := range 100 {
			keys = append(keys, clientv3.OpPut(fmt.Sprintf("%s/%d-%d/%x", []string{"billing", "orders"}[i%2], election, i, leases[0]), "", clientv3.WithLease(leases[0])))
		}
		for _, lease := range leases {
			keys = append(keys, clientv3.OpPut(fmt.Sprintf("billing/leader-%d/%x", election, lease), "host", clientv3.WithLease(lease)))
		}
		_, err := etcd.Txn(s.Bound()).Then(keys...).Commit()
		must(t, err)
	}
}

// One holder hangs among many healthy locks. The shipped rules name its prefix, and a read-only user finds it with the manual's commands.
func TestAStuckLockAlertsItsOwner(t *testing.T) {
	t.Parallel()
	metrics := harness.FreeAddr(t)
	s := harness.Serve(t, "--initial-splits=m", "--listen-metrics-urls=http://"+metrics)
	page := harness.OpenPage(t, "operate/monitoring.md")
	page.Env = append(page.Env, "ETCDCTL_ENDPOINTS="+s.Addr)
	page.Run("long-wait", "30s", "5s")
	page.Define("users", `latchkey quota set orders/ --long-wait 10m
		etcdctl user add root:secret; etcdctl user grant-role root root
		etcdctl role add oncall; etcdctl role grant-permission oncall --prefix read ""
		etcdctl user add alice:secret; etcdctl user grant-role alice oncall
		etcdctl auth enable`)

	setup := harness.Dial(t, s.Addr)
	defer setup.Close()
	fillWithLocks(t, s, setup)
	hung, err := latchkeyv1.NewLocksClient(s.Conn).Acquire(s.Bound(), &latchkeyv1.AcquireRequest{LockKey: "billing/ledger", HolderName: "worker-3:4711", LeaseTimeMs: 3_600_000})
	must(t, err)
	page.Run("users")

	root, err := client.Dial(client.Config{Endpoints: []string{s.Addr}, Credentials: func(context.Context) (string, string, error) { return "root", "secret", nil }})
	must(t, err)
	defer root.Close(t.Context())
	ctx, cancel := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer cancel()
	for i := range 16 {
		load.Go(func() {
			for ctx.Err() == nil {
				_ = root.Do(ctx, fmt.Sprint("orders/busy-", i%4), func(context.Context, fence.Token) error {
					time.Sleep(50 * time.Millisecond)
					return nil
				})
			}
		})
	}

	prometheus := startPrometheus(t, t.TempDir(), fmt.Sprintf(`{global: {scrape_interval: 1s, evaluation_interval: 1s}, rule_files: [alerts.yaml],
  scrape_configs: [{job_name: latchkey, static_configs: [{targets: [%q]}]}]}`, metrics))
	await := func(queries ...string) {
		t.Helper()
		eventually(t, func(ctx context.Context) error {
			return hasNumber(ctx, prometheus, strings.Join(queries, " and on () "))
		})
	}
	await(`latchkey_lock_queue_waiters{prefix="orders/", kind="lock"} > 0`, `latchkey_lock_queue_waiters{prefix="billing/", kind="election"} == 100`,
		`latchkey_lock_oldest_wait_seconds{prefix="billing/", kind="election"} > 5`, `latchkey_lock_hold_seconds_count{prefix="orders/"} > 0`,
		`absent(ALERTS{alertname=~".*Lock.*"})`)

	load.Go(func() { _, _ = root.Acquire(ctx, "billing/ledger") })
	load.Go(func() {
		if session, err := concurrency.NewSession(root.Etcd(), concurrency.WithContext(ctx)); err == nil {
			_ = concurrency.NewMutex(session, "billing/ledger").Lock(ctx)
		}
	})
	await(`ALERTS{alertname="LatchkeyLongLockWait", alertstate="firing", prefix="billing/"}`, `count(ALERTS{alertname=~".*Lock.*"}) == 1`,
		`latchkey_lock_queue_waiters{prefix="billing/", kind="lock"} == 2`)

	page.Env = append(page.Env, "ETCDCTL_USER=alice:secret")
	for command, want := range map[string]string{
		"check":                       `the lock "billing/ledger" has been awaited for \w+, and has 2 waiters; "worker-3:4711" has held it for \d`,
		"locks ls --by-wait billing/": `^.*\nbilling/ledger .*worker-3:4711`,
		"locks show billing/ledger":   fmt.Sprint(hung.GetGrants()[0].GetFencingToken()),
	} {
		page.Define("run "+command, "latchkey "+command+" 2>/dev/null")
		if out := page.Run("run " + command); !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("latchkey %s: want %s in:\n%s", command, want, out)
		}
	}
}
