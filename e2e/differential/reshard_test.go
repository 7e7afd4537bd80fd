//go:build integration

package differential

import (
	"context"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// TestDifferentialResharding starts with one shard, and splits and merges at random during the comparison.
func TestDifferentialResharding(t *testing.T) {
	t.Parallel()
	seed := testenv.Seed(t)
	reference, other := startEtcd(t, "etcd"), startLatchkey(t)
	// The layout only steers the requests. The server's own split points keep changing.
	other.order = newOrder(newLayout(defaultShards), seed, 1, 1)
	client := harness.Dial(t, other.address)
	defer func() { _ = client.Close() }()
	report := &faults.Report{}
	reshards := faults.NewReshards(report, seed, []*clientv3.Client{client})

	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() { reshards.Run(ctx) })
	runDifferential(t, reference, other, seed, setting(t, opsVariable, shardsOps))

	stop()
	wg.Wait()
	t.Log(reshards, reshards.Aborts)
	if reshards.Committed.Load() < 3 {
		t.Error("too few reshards; the test did not reach its precondition")
	}
	for _, v := range report.Violations() {
		t.Error(v)
	}
}
