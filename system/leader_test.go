package system

import "testing"

// A node stays bound to the first data directory that it announces.
func TestInstanceStays(t *testing.T) {
	s := newSystem(t)
	s.apply(kindBootstrap, bootstrap{Cluster: ClusterRecord{ID: 1}, Nodes: []NodeRecord{{ID: 1}, {ID: 2}}})
	for _, tc := range []struct {
		node NodeRecord
		want bool
	}{
		{NodeRecord{ID: 1, DataDirID: "a"}, true},
		{NodeRecord{ID: 1, DataDirID: "a", Name: "n"}, true},
		{NodeRecord{ID: 1, DataDirID: "b"}, false},
		{NodeRecord{ID: 1}, false},
		{NodeRecord{ID: 3, DataDirID: "c"}, false},
	} {
		if got := s.apply(kindNode, tc.node); got != tc.want {
			t.Errorf("%+v: %t", tc.node, got)
		}
	}
	if n := s.m.State().Nodes[1]; n.DataDirID != "a" || n.Name != "n" {
		t.Errorf("node 1 is %+v", n)
	}
	s.reloaded()
}
