//go:build integration && soak

package endurance

import (
	"os"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Run(m)) }

func TestEndurance(t *testing.T) {
	endure(t, 2*time.Hour, func(c *Cluster) { c.Round(faults.Kinds(), c.Rejoin) })
}

// Restarts hide a leak in a process, so these faults leave the six nodes running.
func TestLeaks(t *testing.T) {
	kinds := []string{"freeze", "grow", "isolate", "one-way", "deaf", "flapping", "loss", "slow-link", "late", "stuck-disk", "slow-fsync"}
	endure(t, 30*time.Minute, func(c *Cluster) { c.Round(kinds, nil) })
}

func endure(t *testing.T, length time.Duration, round func(*Cluster)) {
	t.Helper()
	binary, err := harness.Server()
	c := Start(t, harness.Must(t, binary, err))
	for began := time.Now(); time.Since(began) < length || len(c.usages) < minRounds; {
		if round(c); t.Failed() {
			return
		}
	}
	for _, growth := range growing(c.usages) {
		t.Error("a node's usage has grown", growth)
	}
}
