package endurance

import (
	"context"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	tenantPrefix = "t/tenant/"
	tenantKeys   = 20
)

// setQuotas limits the tenant, and gives some of the other workloads quotas that they never reach.
func (c *Cluster) setQuotas() {
	c.Command("quota", "set", tenantPrefix, fmt.Sprint("--keys=", tenantKeys), "--writes-per-second=10")
	for _, prefix := range []string{"a", "h", "n"} {
		c.Command("quota", "set", prefix, "--keys=100000", "--bytes=100MiB", "--writes-per-second=100000")
	}
}

// tenant keeps exceeding its quota and its permissions. No refused put may be applied.
type tenant struct {
	report  *faults.Report
	clients []*clientv3.Client
	// refused has the keys that the quota has refused. They are never written again or deleted.
	refused map[string]bool
}

// Run puts new keys, and deletes them now and then.
func (w *tenant) Run(ctx context.Context) {
	var written []clientv3.Op
	for i := 0; timing.Sleep(ctx, 50*time.Millisecond); i++ {
		c, key := w.clients[i%len(w.clients)], fmt.Sprint(tenantPrefix, w.report.After, "/", i)
		try, cancel := context.WithTimeout(ctx, time.Second)
		if _, err := c.Put(try, key, ""); err != nil && strings.Contains(err.Error(), "quota exceeded") {
			w.refused[key] = true
		} else {
			written = append(written, clientv3.OpDelete(key))
		}
		if _, err := c.Put(try, endKey, ""); err == nil {
			w.report.Violation("%v accepted a put without permission", c.Endpoints())
		}
		if n := min(len(written), 100); i%(3*tenantKeys+1) == 0 {
			if _, err := c.Txn(try).Then(written[:n]...).Commit(); err == nil {
				written = written[n:]
			}
		}
		cancel()
	}
}

// Check looks for the refused keys.
func (w *tenant) Check(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	resp, err := w.clients[0].Get(ctx, tenantPrefix, clientv3.WithPrefix())
	if err != nil || len(w.refused) == 0 {
		w.report.Violation("cannot check the quota after %d refusals: %v", len(w.refused), err)
		return
	}
	for _, kv := range resp.Kvs {
		if w.refused[string(kv.Key)] {
			w.report.Violation("the refused put of %s was applied", kv.Key)
		}
	}
}
