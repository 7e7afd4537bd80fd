package system

import (
	"errors"
	"testing"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// An oracle of release 1.0 would reject the request only after a round trip.
func TestSharedRequestNeedsItsVersion(t *testing.T) {
	c := &Cluster{machine: new(Machine)}
	c.machine.state.Store(&State{Cluster: ClusterRecord{Version: 14}})
	all := raft.JoinPortions([]raft.Portion{{Count: 1}, {Count: 1}})
	if _, err := c.Ask(t.Context(), all.Count, all.Leading); !errors.Is(err, errNotShared) {
		t.Errorf("got %v, want %v", err, errNotShared)
	}
}
