package member

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/system"
)

// Only a node that was a member with the data directory that it has serves before the others
// have judged it: one that lost its directory may not take part in the shards' logs again.
func TestEarlyIsForMembers(t *testing.T) {
	const self = 7
	m := &Member{c: Config{Identity: func() datadir.Identity { return datadir.Identity{NodeID: self, DataDirID: "own"} }}}
	for _, test := range []struct {
		name      string
		cluster   uint64
		dataDirID string
		want      bool
	}{
		{"no cluster yet", 0, "", false},
		{"not announced yet", 1, "", false},
		{"another directory", 1, "another", false},
		{"a member", 1, "own", true},
	} {
		state := &system.State{Nodes: map[uint64]system.NodeRecord{self: {ID: self, DataDirID: test.dataDirID}}}
		state.Cluster.ID = test.cluster
		if got := m.joined(state); got != test.want {
			t.Errorf("%s: %v", test.name, got)
		}
	}
}
