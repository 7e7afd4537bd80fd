//go:build upgrade

package upgrade

import (
	"context"
	"fmt"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// factor is the replication factor of a resharded layout.
const factor = 2

// onlineSplits separate keys that layout.fill changes in one transaction and attaches to one lease.
var onlineSplits = [][]byte{[]byte("h/2"), []byte("o/2")}

// reshard splits a running cluster, and has it drop the replicas above the factor.
func reshard(ctx context.Context, t *testing.T, c *clientv3.Client) {
	t.Helper()
	succeed(t, harness.UntilDone(ctx, func() error {
		if list, err := faults.ListShards(ctx, c); err != nil || hasOnlineSplits(list) {
			return err
		}
		_, err := faults.Split(ctx, c, onlineSplits...)
		return err
	}))
	admin := latchkeyv1.NewPlacementClient(c.ActiveConnection())
	succeed(t, harness.UntilDone(ctx, func() error {
		_, err := admin.SetPlacement(ctx, &latchkeyv1.SetPlacementRequest{ReplicationFactor: new(int32(factor)), WindowSeconds: new(int64(5))})
		return err
	}))
	awaitResharded(ctx, t, c)
}

// awaitResharded waits until the cluster has the shards and the number of replicas that reshard asks for.
func awaitResharded(ctx context.Context, t *testing.T, c *clientv3.Client) {
	t.Helper()
	succeed(t, harness.UntilDone(ctx, func() error {
		list, err := faults.ListShards(ctx, c)
		if err != nil {
			return err
		}
		if !hasOnlineSplits(list) || slices.ContainsFunc(list.GetShards(), func(s *latchkeyv1.Shard) bool { return len(s.GetReplicas()) != factor }) {
			return fmt.Errorf("shards %v", list.GetShards())
		}
		return nil
	}))
}

func hasOnlineSplits(list *latchkeyv1.ListShardsResponse) bool {
	for _, key := range onlineSplits {
		if !slices.ContainsFunc(list.GetShards(), func(s *latchkeyv1.Shard) bool { return slices.Equal(s.GetStart(), key) }) {
			return false
		}
	}
	return true
}
