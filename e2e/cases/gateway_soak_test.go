//go:build integration && soak

package cases

import (
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// The cases pass through a node that holds none of their keys.
func TestCasesThroughGateway(t *testing.T) {
	// The last three expect a single member, or a watcher that cannot buffer at a gateway.
	tests := harness.TestsExcept(t, "ThroughGateway|OnFourShards|VersionAndHealth|WipedStore|SlowWatchersAreTold")
	for _, shards := range []int{1, 4} {
		harness.RunThroughGateway(t, "cases", shards, 2, tests...)
	}
}
