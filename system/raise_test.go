package system

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestRaiseCommand(t *testing.T) {
	for name, tc := range map[string]struct {
		before   ClusterRecord
		migrated bool
		want     ClusterRecord
	}{
		"release 1.2":            {ClusterRecord{Version: 16, Created: 16}, false, ClusterRecord{Version: OldestVersion, Created: 16}},
		"release 1.1":            {ClusterRecord{Version: 15, Created: 10}, false, ClusterRecord{Version: OldestVersion, Created: 10}},
		"release 0.2":            {ClusterRecord{Version: 7}, false, ClusterRecord{Version: OldestVersion}},
		"release 0.1":            {ClusterRecord{Version: 1}, true, ClusterRecord{Version: OldestVersion}},
		"a member never started": {ClusterRecord{Version: 1}, false, ClusterRecord{Version: OldestVersion, Created: OldestVersion}},
		"a late duplicate":       {ClusterRecord{Version: Version, Created: 10}, false, ClusterRecord{Version: Version, Created: 10}},
	} {
		s, made := newSystem(t), cluster(10)
		made.Cluster.Version, made.Cluster.Created = tc.before.Version, tc.before.Created
		s.apply(kindBootstrap, made)
		s.apply(kindRaise, raiseCommand{Version: OldestVersion, Migrated: tc.migrated})
		if got := s.m.State().Cluster; got.Version != tc.want.Version || got.Created != tc.want.Created {
			t.Errorf("%s: version %d, created with %d, want %+v", name, got.Version, got.Created, tc.want)
		}
		s.reloaded()
	}
}

// Any other command might stop a member that still runs an earlier release.
func TestOutdatedClusterTakesOnlyTheRaise(t *testing.T) {
	c, made := startOracle(t, func(string) {}), cluster(10)
	self := NodeRecord{ID: 1, Name: "a", DataDirID: "directory"}
	made.Cluster.Version, made.Nodes = 16, []NodeRecord{{ID: 1, Version: 16}, {ID: 2, Version: 16}}
	if _, err := c.propose(t.Context(), kindBootstrap, made); err != nil {
		t.Fatal(err)
	}
	before := c.State()
	_, bootstrapErr := c.Bootstrap(t.Context(), self, nil, nil)
	_, addErr := c.AddMember(t.Context(), []string{"http://localhost:1"}, false, 0)
	_, alarmErr := c.RaiseAlarm(t.Context(), 1, pb.AlarmType_NOSPACE)
	for _, err := range []error{bootstrapErr, addErr, alarmErr, c.Announce(t.Context(), self)} {
		if !errors.Is(err, ErrOutdated) || c.State() != before {
			t.Errorf("got %v, want %v and no change", err, ErrOutdated)
		}
	}
	if err := c.RaiseVersion(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	state, err := c.Bootstrap(t.Context(), self, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	if state.Cluster.Version != OldestVersion || state.Nodes[1].Version != Version {
		t.Errorf("the cluster has version %d, and the node has announced %d", state.Cluster.Version, state.Nodes[1].Version)
	}
}
