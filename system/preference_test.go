package system

import (
	"errors"
	"testing"
)

// Release 1.0 would stop at the unknown field.
func TestPreferenceNeedsItsClusterVersion(t *testing.T) {
	c := &Cluster{machine: &Machine{}}
	c.machine.state.Store(&State{Cluster: ClusterRecord{Version: prefersLeaders - 1}})
	err := c.changePlacement(t.Context(), placementCommand{Op: opSettings, Settings: PlacementRecord{PreferredLeaders: "zone=a"}})
	if !errors.Is(err, ErrVersionForPlacement) {
		t.Fatal(err)
	}
}
