package startup

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/config"
)

// flagSets are the columns of TestDecide.
var flagSets = [...]config.Config{
	{ClusterState: config.NewCluster},
	{ClusterState: config.ExistingCluster},
	{ClusterState: config.AutoCluster},
	{ClusterState: config.AutoCluster, Backup: config.Backup{AutoRestore: true}},
}

func TestDecide(t *testing.T) {
	restore := &datadir.Restore{}
	type modes [len(flagSets)]mode
	for _, tc := range []struct {
		name string
		id   datadir.Identity
		// want is for new, existing, auto, and auto with --auto-restore.
		want modes
	}{
		{"empty", datadir.Identity{}, modes{modeInitialize, modeJoin, modeDiscover, modeDiscoverOrRestore}},
		{
			"interrupted first start",
			datadir.Identity{NodeID: 1, Listed: true, Objectors: []uint64{2}},
			modes{modeInitialize, modeJoin, modeDiscover, modeDiscoverOrRestore},
		},
		{"admitted", datadir.Identity{NodeID: 1, Joining: true}, modes{modeInitialize, modeInitialize, modeInitialize, modeInitialize}},
		{"restored", datadir.Identity{Restore: restore}, modes{modeInitialize, modeInitialize, modeRestored, modeRestored}},
		{"initial member", datadir.Identity{Whole: true}, modes{modeResume, modeResume, modeResume, modeResume}},
		{"joined member", datadir.Identity{Whole: true, Joining: true}, modes{modeResume, modeResume, modeResume, modeResume}},
		{"restored member", datadir.Identity{Whole: true, Restore: restore}, modes{modeResume, modeResume, modeResume, modeResume}},
		{"removed member", datadir.Identity{Whole: true, Successor: "s"}, modes{modeResume, modeResume, modeDiscover, modeDiscover}},
		{"removed in its first start", datadir.Identity{Successor: "s"}, modes{modeInitialize, modeJoin, modeDiscover, modeDiscover}},
		{
			"admitted and removed",
			datadir.Identity{Joining: true, Successor: "s"},
			modes{modeInitialize, modeInitialize, modeDiscover, modeDiscover},
		},
		{
			"restored and removed",
			datadir.Identity{Restore: restore, Successor: "s"},
			modes{modeInitialize, modeInitialize, modeDiscover, modeDiscover},
		},
	} {
		for i, flags := range flagSets {
			for _, repair := range []struct{ flag, damaged bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
				flags.AutoRepair = repair.flag
				want := tc.want[i]
				if repair.flag && repair.damaged {
					want = modeRepair
				}
				if got := decide(&flags, directory{damaged: repair.damaged, id: tc.id}); got != want {
					t.Errorf("%s, state %v, --auto-restore=%t, repair %+v: got %q, want %q",
						tc.name, flags.ClusterState, flags.Backup.AutoRestore, repair, got, want)
				}
			}
		}
	}
}
