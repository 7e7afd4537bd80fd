package system

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

func TestHeldVersion(t *testing.T) {
	for name, tc := range map[string]struct{ cluster, self, other, want uint32 }{
		"new cluster":                       {1, 0, 0, Version},
		"last initial member":               {10, 0, Version, Version},
		"restart before all have started":   {1, Version, 0, Version},
		"upgrade before all have started":   {1, 10, 0, 10},
		"rollback before all have started":  {1, Version + 1, 0, Version},
		"upgrade":                           {10, 10, Version, 10},
		"join, or interrupted finalization": {10, Version, 10, 10},
	} {
		c := &Cluster{machine: &Machine{}, self: 1}
		c.machine.state.Store(&State{
			Cluster: ClusterRecord{Version: tc.cluster}, System: ShardRecord{Replicas: map[uint64]uint64{1: 1, 2: 2}},
			Nodes: map[uint64]NodeRecord{1: {ID: 1, Version: tc.self}, 2: {ID: 2, Version: tc.other}, 3: {ID: 3}},
		})
		c.holding.Store(true)
		if got := c.versionToAnnounce(); got != tc.want {
			t.Errorf("%s: %d, want %d", name, got, tc.want)
		}
		c.ReleaseHold()
		if got := c.versionToAnnounce(); got != Version {
			t.Errorf("%s: %d after the hold, want %d", name, got, Version)
		}
	}
}

func TestHoldKeepsNoRestoredClusterOutdated(t *testing.T) {
	for restored, want := range map[uint32]uint32{0: Version, OldestVersion - 1: OldestVersion, OldestVersion: OldestVersion, Version + 1: Version} {
		if held, free := FoundingVersion(true, restored), FoundingVersion(false, restored); held != want || free != Version {
			t.Errorf("a backup of version %d: %d with a hold and %d without, want %d and %d", restored, held, free, want, Version)
		}
	}
}

// The members run the next release, and the only one that holds the version loses its volume.
func TestReplacementOfAHoldingMemberRaisesNothing(t *testing.T) {
	c, made := startOracle(t, func(string) {}), cluster(10)
	made.Nodes = []NodeRecord{{ID: 1, Name: "a", DataDirID: "a", Version: Version + 1}, {ID: 2, Name: "b", DataDirID: "lost", Version: Version}}
	if _, err := c.propose(t.Context(), kindBootstrap, made); err != nil {
		t.Fatal(err)
	}
	successor := NodeRecord{Name: "b", PeerURLs: []string{"http://b:1"}, DataDirID: "empty", Version: Version + 1}
	if err := c.EnterMember(t.Context(), successor, 2, 0); err != nil {
		t.Fatal(err)
	}
	if got, _ := c.State().memberAt(successor.PeerURLs); got.Version != Version {
		t.Errorf("the successor has the version %d before its announcement, want %d", got.Version, Version)
	}
}

// The state of a later version usually has unknown records or fields too.
func TestLateRollbackNamesBothVersions(t *testing.T) {
	for _, key := range []string{"sb", "sc", "sz"} {
		s := newSystem(t)
		made := cluster(10)
		made.Cluster.Version = Version + 1
		s.apply(kindBootstrap, made)
		if err := s.db.Set(slices.Concat(s.m.prefix, []byte(key)), fmt.Appendf(nil, `{"version":%d,"new":1}`, Version+1), pebble.NoSync); err != nil {
			t.Fatal(err)
		}
		want := fmt.Sprintf("version is %d, but this binary supports at most %d", Version+1, Version)
		if _, err := Open(s.db, s.m.prefix); !errors.Is(err, keys.ErrNewer) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", key, err)
		}
	}
}
