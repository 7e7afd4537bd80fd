package member

import (
	"testing"

	"github.com/latchkey-db/latchkey/system"
)

func TestLateMemberAdmitsOnlyItsOwnCluster(t *testing.T) {
	late := localNode{ID: 3, DataDirID: "own", First: []uint64{1, 2, 3}}
	empty, announced := new(system.State), &system.State{Nodes: map[uint64]system.NodeRecord{3: {ID: 3, DataDirID: "own"}}}
	for name, tc := range map[string]struct {
		state *system.State
		claim peerClaim
		want  bool
	}{
		"joined member":          {empty, peerClaim{ID: 4, Members: 2, SameCluster: true}, true},
		"another cluster":        {empty, peerClaim{ID: 4, Members: 2}, false},
		"no membership change":   {empty, peerClaim{ID: 4, SameCluster: true}, false},
		"another directory":      {empty, peerClaim{ID: 4, Members: 2, SameCluster: true, Other: "lost"}, false},
		"after the announcement": {announced, peerClaim{ID: 4, Members: 2, SameCluster: true}, false},
	} {
		if _, err := late.admit(tc.state, tc.claim); (err == nil) != tc.want {
			t.Errorf("%s: %v", name, err)
		}
	}
}
