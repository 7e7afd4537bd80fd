//go:build integration

package clients

import (
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// The clients work through a node that holds none of their keys.
func TestClientsThroughGateway(t *testing.T) {
	one := []string{"TestLockDocs", "TestLockClient", "TestKubernetes"}
	four := []string{"TestEtcdctl", "TestGoClients", "TestMutex"}
	if testenv.Soak {
		// These start clusters of their own or need clients in other languages.
		one = harness.TestsExcept(t, "ThroughGateway|OnFourShards|Frozen|FailsOver|EtcdsMember|^TestReadme(Start|Uses|ThreeNodes|Curl|Python)|^TestOther")
		four = one
	}
	harness.RunThroughGateway(t, "clients", 1, 1, one...)
	harness.RunThroughGateway(t, "clients", 4, 1, four...)
}
