//go:build integration

package differential

import (
	"strconv"
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// TestDifferentialShards is TestDifferential with several shards, always as short. A run
// of another size or number of shards is TestDifferential's.
func TestDifferentialShards(t *testing.T) {
	t.Parallel()
	for n, ops := range map[int]uint64{defaultShards: shardsOps, manyShards: shardsOps / 2} {
		t.Run(strconv.Itoa(n), func(t *testing.T) {
			t.Parallel()
			seed := testenv.Seed(t)
			runDifferential(t, startEtcd(t, "etcd"), startShards(t, newLayout(n), seed), seed, ops)
		})
	}
}

// TestDifferentialOfEtcd runs the test of etcd against etcd: what it finds would
// be a fault of its own.
func TestDifferentialOfEtcd(t *testing.T) {
	t.Parallel()
	const ops = 1500
	runDifferential(t, startEtcd(t, "etcd"), startEtcd(t, "other etcd"), testenv.Seed(t), ops)
}
