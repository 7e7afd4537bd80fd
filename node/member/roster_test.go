package member

import (
	"testing"

	"github.com/latchkey-db/latchkey/system"
)

func TestCredentialNeedsBothDirectories(t *testing.T) {
	state := &system.State{Nodes: map[uint64]system.NodeRecord{1: {DataDirID: "a"}, 2: {DataDirID: "b"}}}
	one, two, wiped := &Roster{dataDirID: "a"}, &Roster{dataDirID: "b"}, &Roster{dataDirID: "c"}
	want := one.credential(state, 2)
	if want == 0 || two.credential(state, 1) != want {
		t.Error("two members disagree")
	}
	if wiped.credential(state, 1) == want {
		t.Error("a node with another directory has the member's credential")
	}
	if state.Cluster.ID++; two.credential(state, 1) == want {
		t.Error("a node of another cluster has the member's credential")
	}
	if delete(state.Nodes, 2); one.credential(state, 2) != 0 {
		t.Error("a removed member has a credential")
	}
}
