//go:build integration && soak

package sim

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// TestRandomPlacement and TestLiveness on 24 nodes.
func TestLargeCluster(t *testing.T) {
	first := testenv.Seed(t)
	for round := range uint64(3) {
		o := options{seed: first + round, splits: fourShards, snapshotEntries: 400, tick: liveTick, members: 24, factor: 3}
		o.voters = []int{0, 3, 5}[round]
		t.Run(fmt.Sprint("liveness/seed ", o.seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runLiveness(t, o) })
		})
		o.tick, o.driver = 20*time.Millisecond, true
		t.Run(fmt.Sprint("safety/seed ", o.seed), func(t *testing.T) { runPlaced(t, o, 10*time.Second) })
	}
}
