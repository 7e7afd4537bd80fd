package raftlog

import (
	"errors"
	"math"
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// A killed process leaves unsynced frames in the page cache. The next start must not refer to
// them before they are durable.
func TestKillRestartPowerCut(t *testing.T) {
	fs := vfs.NewStrictMem()
	l := open(t, fs)
	want := &kept{first: 1, state: raftpb.State{Term: 1, Commit: 1}, entries: []raftpb.Entry{{Index: 1, Term: 1, Cmd: make([]byte, 1000)}}}
	err := errors.Join(
		l.SaveRaftState([]raftpb.Update{{ShardID: 1, ReplicaID: 1, Term: 1, EntriesToSave: want.entries}}, 1),
		l.SaveRaftState([]raftpb.Update{{ShardID: 1, ReplicaID: 1, State: want.state}}, 1),
		l.closeFiles(),
		open(t, fs).closeFiles(),
	)
	if err != nil {
		t.Fatal(err)
	}
	fs.ResetToSyncedState()
	if d := differs(open(t, fs), member{1, 1}, want); d != "" {
		t.Error(d)
	}
}

// killer fails every file operation after the first few, as if the process had been killed.
type killer struct{ left int }

func (k *killer) MaybeError(vfs.Op) error {
	if k.left--; k.left < 0 {
		return vfs.ErrInjected
	}
	return nil
}

// Kills and power cuts follow each other in random order, during writes and during startup.
func TestKillsAndPowerCuts(t *testing.T) {
	n := testenv.Seed(t)
	for round := range uint64(100) {
		fs, m := vfs.NewStrictMem(), newModel(n+round)
		allowed := []map[member]*kept{m.clone()}
		for start := range 12 {
			k := &killer{left: m.rnd.IntN(20 << m.rnd.IntN(4))}
			l, err := Open(Options{FS: vfs.Wrap(fs, k), Dir: testDir, SegmentBytes: 4 << 10})
			if err == nil && k.left >= 0 {
				left := k.left
				k.left = math.MaxInt
				if m.replicas = survived(t, l, allowed...); m.replicas == nil {
					t.Fatalf("round %d, start %d: the log lost an acknowledged write", round, start)
				}
				for k.left = left; k.left >= 0 && err == nil; {
					before := m.clone()
					_, err = m.step(l)
					allowed = []map[member]*kept{before, m.clone()}
				}
			}
			if k.left >= 0 {
				t.Fatalf("round %d, start %d: %v", round, start, err)
			}
			if l != nil {
				_ = l.Close() // only releases the files
			}
			if m.rnd.IntN(2) == 0 {
				fs.ResetToSyncedState()
			}
		}
	}
}
