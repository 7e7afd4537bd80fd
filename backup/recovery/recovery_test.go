package recovery

import (
	"testing"

	"github.com/latchkey-db/latchkey/system"
)

// The surviving replicas of a restored cluster may have stopped before they reached its first revision.
// The backup must still show that the cluster issued 16-digit tokens.
func TestRevisionIsAtLeastTheClustersFirst(t *testing.T) {
	const first = 1_798_273_632_933_285
	r := &Recovered{system: &system.State{Cluster: system.ClusterRecord{FirstRevision: first}}}
	if got := r.newestRevision(); got != first {
		t.Errorf("revision %d, want %d", got, int64(first))
	}
}
