package join

import (
	"errors"
	"testing"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/system"
)

func TestJoinerMustListTheClustersMembers(t *testing.T) {
	started, added, foreign := []string{"http://a:1"}, []string{"http://b:1"}, []string{"http://x:1"}
	state := &system.State{Nodes: map[uint64]system.NodeRecord{
		1: {ID: 1, Name: "a", PeerURLs: started, DataDirID: "a", Version: system.Version},
		2: {ID: 2, PeerURLs: added},
	}}
	for name, tc := range map[string]struct {
		listed [][]string
		want   error
	}{
		"all members":              {[][]string{added, started}, nil},
		"too few":                  {[][]string{added}, errMembersDiffer},
		"too many":                 {[][]string{started, added, foreign}, errMembersDiffer},
		"another started member":   {[][]string{foreign, added}, errMembersDiffer},
		"another unstarted member": {[][]string{started, foreign}, errMembersDiffer},
	} {
		if err := sameMembers(state, peer.Joining{Members: tc.listed}); !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v, want %v", name, err, tc.want)
		}
	}
}
