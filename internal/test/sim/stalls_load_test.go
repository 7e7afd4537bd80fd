//go:build integration

package sim

import (
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// Replicas that apply at different speeds, and goroutines that stand still between two steps
// of a rule, with one shard and with four; links that are slow and leaders that change now
// and then, so that much is under way. There are no snapshots: dragonboat holds a lock while
// it applies, which one that is to be taken waits for, and time in a bubble stands still
// while anybody waits for a lock.
func TestRandomStalls(t *testing.T) {
	first := testenv.Seed(t)
	length := unlessShort(8*time.Second, 3*time.Second)
	for round := range uint64(testenv.Sized(1, 30)) {
		for _, splits := range [][]string{nil, fourShards} {
			run(t, options{seed: first + round, splits: splits, snapshotEntries: never},
				faults{lose: 2, repeat: 5, reorder: 5, late: 20 * time.Millisecond, loseCall: 2, loseAnswer: 2, slow: 60},
				chaos{
					transfers: 200 * time.Millisecond, campaigns: time.Second, cuts: 2 * time.Second, deaths: 5 * time.Second,
					speeds: 300 * time.Millisecond, stalls: 5,
				}, 8, length)
		}
	}
}

// The same among replicas that apply at different speeds, and goroutines that stand still
// between two steps of a rule; see TestRandomStalls.
func TestTransactionsStalls(t *testing.T) {
	first := testenv.Seed(t)
	length := unlessShort(10*time.Second, 3*time.Second)
	for round := range uint64(testenv.Sized(1, 50)) {
		runTransactors(t, options{seed: first + round, splits: fourShards, snapshotEntries: never},
			faults{lose: 2, repeat: 5, reorder: 5, late: 20 * time.Millisecond, loseCall: 2, loseAnswer: 2, slow: 60},
			chaos{
				transfers: 200 * time.Millisecond, campaigns: time.Second, cuts: 2 * time.Second, deaths: 5 * time.Second,
				speeds: 300 * time.Millisecond, stalls: 5,
			}, length)
	}
}
