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
