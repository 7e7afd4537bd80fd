package members

import (
	"slices"
	"testing"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/system"
)

// Replicas 1 to 4 are on the nodes 11 to 14, and the factor is 3.
func TestMoveAdvances(t *testing.T) {
	replace := system.ShardRecord{Move: system.MoveRecord{From: 13, To: 14}, Joining: 4}
	remove := system.ShardRecord{Move: system.MoveRecord{From: 13, To: 14}, Leaving: 3}
	drop := system.ShardRecord{Move: system.MoveRecord{From: 13}}
	all, catchingUp := raft.Members{Voters: hosts(1, 2, 3, 4)}, raft.Members{Voters: hosts(1, 2, 3), NonVoting: hosts(4)}
	for _, tc := range []struct {
		name string
		h    system.ShardRecord
		have raft.Members
		dead []uint64
		want bool
	}{
		{"the new replica lags", replace, catchingUp, []uint64{4}, false},
		{"it has caught up", replace, catchingUp, nil, true},
		{"it must vote first, because another voter is dead", replace, catchingUp, []uint64{2}, false},
		{"it votes", replace, all, nil, true},
		{"the old one is dead", replace, all, []uint64{3}, true},
		{"the others have no live majority", replace, all, []uint64{2, 4}, false},
		{"the old replica is a member", remove, all, nil, false},
		{"it is missing, but could still be added", remove, raft.Members{Voters: hosts(1, 2, 4)}, nil, false},
		{"it is removed", remove, raft.Members{Voters: hosts(1, 2, 4), Removed: map[uint64]struct{}{3: {}}}, nil, true},
		{"a surplus replica", drop, all, nil, true},
		{"it is surplus only in the record", drop, catchingUp, nil, false},
		{"it has no vote", drop, raft.Members{Voters: hosts(1, 2, 4), NonVoting: hosts(3)}, []uint64{2, 4}, true},
	} {
		tc.h.Replicas = map[uint64]uint64{1: 11, 2: 12, 3: 13, 4: 14}
		p := plan{wanted: make(map[uint64]want), have: tc.have, self: 1, live: func(id uint64) bool { return !slices.Contains(tc.dead, id) }}
		for id := range tc.h.Replicas {
			p.wanted[id] = want{votes: true, leaving: id == tc.h.Leaving}
		}
		if got := p.advances(tc.h, 3); got != tc.want {
			t.Errorf("%s: %v, want %v", tc.name, got, tc.want)
		}
	}
}
