//go:build upgrade && soak

package upgrade

import (
	"testing"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/e2e/internal/endurance"
	"github.com/latchkey-db/latchkey/system"
)

// Each stage of the upgrade happens under the endurance load, and is followed by every fault. One lock stays held throughout.
func TestUpgradeUnderFaults(t *testing.T) {
	old := latestRelease.server(t)
	now, err := harness.Server()
	succeed(t, err)
	c := endurance.Start(t, old)
	roll := func(nodes []*faults.Node, binary string, flags ...string) {
		c.Install(c.Later[0], binary, flags...)
		for _, n := range nodes {
			c.Install(n, binary, flags...)
			c.Restart(n)
		}
	}
	const half, hold = endurance.Nodes / 2, "--hold-cluster-version"
	for _, stage := range []struct {
		name    string
		change  func()
		version float64
	}{
		{"half upgraded", func() { roll(c.Nodes[:half], now, hold) }, latestVersion},
		{"held", func() { roll(c.Nodes[half:], now, hold) }, latestVersion},
		{"rolled back", func() { roll(c.Nodes, old) }, latestVersion},
		{"finalized", func() { roll(c.Nodes, now, hold); c.Command("upgrade", "finalize") }, system.Version},
	} {
		t.Log(stage.name)
		c.Round(faults.Kinds(), func() { stage.change(); c.Rejoin() })
		for _, n := range c.Nodes {
			if got := version(t.Context(), t, n); got != stage.version {
				t.Fatalf("%s: %s has the cluster version %v, want %v", stage.name, n.Name, got, stage.version)
			}
		}
	}
}
