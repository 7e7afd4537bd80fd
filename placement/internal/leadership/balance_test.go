package leadership

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestBalance(t *testing.T) {
	type targets = map[uint64][]uint64
	for _, tc := range []struct {
		name    string
		oracle  uint64
		count   map[uint64]int
		targets targets
		want    handover
	}{
		{"even", 0, map[uint64]int{1: 1, 2: 1}, targets{7: {1, 2}}, handover{}},
		{"one more", 0, map[uint64]int{1: 1}, targets{7: {1, 2}}, handover{}},
		{"two more", 0, map[uint64]int{1: 2, 2: 1}, targets{7: {1, 2}, 8: {1, 3}}, handover{Shard: 8, To: 3}},
		{"the idle node holds neither shard", 0, map[uint64]int{1: 2, 2: 1, 3: 0}, targets{7: {1, 2}, 8: {1, 2}}, handover{}},
		{"the oracle gives way", 1, map[uint64]int{1: 1}, targets{7: {1, 2}}, handover{Shard: 7, To: 2}},
		{"but not to a busier node", 1, map[uint64]int{1: 1, 2: 1}, targets{7: {1, 2}}, handover{}},
		{"and gets nothing back", 2, map[uint64]int{1: 1}, targets{7: {1, 2}}, handover{}},
		{"it loses a tie", 2, map[uint64]int{1: 2}, targets{7: {1, 2, 3}}, handover{Shard: 7, To: 3}},
		{"and takes its share", 2, map[uint64]int{1: 2}, targets{7: {1, 2}}, handover{Shard: 7, To: 2}},
	} {
		if got, _ := (balance{self: 1, oracle: tc.oracle, count: tc.count, targets: tc.targets}).next(); got != tc.want {
			t.Errorf("%s: %+v, want %+v", tc.name, got, tc.want)
		}
	}
}

// amongNine is a copyset of three nodes in a cluster of nine.
type amongNine struct{ threeNodes }

func (amongNine) Voters() []uint64 { return []uint64{1, 2, 3, 4, 5, 6, 10, 20, 30} }

// Only a shard's own voters can miss its leader, and only they take turns.
func TestSuccessionWithinACopyset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		members := amongNine{threeNodes{10, 20, 30}}
		s := NewSuccession(20, members, testBeat, testElection, func(_ context.Context, node, _ uint64) (bool, error) {
			return slices.Contains(members.threeNodes[:], node), nil
		})
		seat := newSeat(2, 1)
		s.Start([]Candidate{seat})
		time.Sleep(testElection + testBeat/2)
		s.Close()
		if len(seat.stood) != 1 {
			t.Errorf("the node campaigned at %v, want once after an election timeout", seat.stood)
		}
	})
}
