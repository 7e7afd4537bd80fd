package system

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

func TestLayoutSurvivesARestore(t *testing.T) {
	for _, storing := range [][][]uint64{nil, {{8}, {7}, {8}}} {
		want := backup.Layout{Splits: [][]byte{[]byte("a"), {0xff}}, AutoSplits: []int{1}, Placement: backup.Placement{
			Factor: min(len(storing), 1), Paused: true, Auto: true, DeadAfter: 2, Window: 3, SplitLoad: 4, SplitBytes: 5, SystemVoters: len(storing),
		}}
		members := map[uint64]uint64{1: 7, 2: 8}
		b, err := newBootstrap([]NodeRecord{{ID: 7}, {ID: 8}}, members, want.Splits)
		if err != nil {
			t.Fatal(err)
		}
		capped := want.Placement
		capped.SystemVoters = 3 // dropped without a factor
		b.follow(backup.Plan{Placement: capped, AutoSplits: want.AutoSplits, StoringNodes: storing}, members)
		s := newSystem(t)
		s.apply(kindBootstrap, b)
		s.reloaded()
		state := s.m.State()
		if diff := cmp.Diff(want, state.BackupLayout()); diff != "" || state.Partial() != (storing != nil) {
			t.Errorf("partial %v: %s", state.Partial(), diff)
		}
		for i, nodes := range storing {
			if got := state.StoringNodes(b.Shards[i].ID); !cmp.Equal(got, nodes) {
				t.Errorf("shard %d is on %v, want %v", i, got, nodes)
			}
		}
	}
}
