//go:build integration

package sim

import (
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// TestRandom through routers that must reach some or all shards remotely.
func TestRandomRemoteShards(t *testing.T) {
	layouts := []struct {
		name   string
		splits []string
		hides  func(node, shardID uint64) bool
	}{
		{"one provider per shard", fourShards, hideOnTwo},
		{"a gateway without replicas", fourShards, hideAllOnFirst},
		{"one shard", nil, hideAllOnFirst},
	}
	for _, l := range layouts {
		t.Run(l.name, func(t *testing.T) {
			first := testenv.Seed(t)
			for round := range uint64(testenv.Sized(1, 30)) {
				run(t, options{seed: first + round, splits: l.splits, hides: l.hides, snapshotEntries: 400},
					faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 5, loseAnswer: 5, slow: 60},
					chaos{transfers: 50 * time.Millisecond, campaigns: 200 * time.Millisecond, cuts: time.Second, deaths: 3 * time.Second},
					8, unlessShort(4*time.Second, 2*time.Second))
			}
		})
	}
}
