//go:build integration && soak && linux

package faults

import (
	"context"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// The step soak-race also runs this test, because Delay starts its goroutines while it is still setting up other links.
func TestDelayHoldsUpBothDirectionsOfEveryLink(t *testing.T) {
	const nodes = 4
	network, err := NewNetwork(nodes)
	harness.Must(t, network, err)
	t.Cleanup(func() { harness.Must(t, network, network.Close()) })
	late, err := network.Delay(0, func() time.Duration { return time.Millisecond })
	harness.Must(t, late, err)
	t.Cleanup(func() { harness.Must(t, late, late.Close()) })

	ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	defer cancel()
	for peer := 1; peer < nodes; peer++ {
		before := late.Held()
		// Nothing listens in the namespaces, so a connection takes one packet in each direction.
		connect := "LC_ALL=C; : </dev/tcp/" + network.addr(0) + "/2379"
		out, err := exec.CommandContext(ctx, "ip", "netns", "exec", network.namespaces[peer], "bash", "-c", connect).CombinedOutput()
		if !strings.Contains(string(out), "Connection refused") {
			t.Fatalf("node %d got no refusal from node 1: %v: %s", peer+1, err, out)
		}
		if held := late.Held() - before; held < 2 {
			t.Errorf("%d packets between node %d and node 1 were held up, want both", held, peer+1)
		}
	}
}
