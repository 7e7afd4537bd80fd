package members

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/system"
)

func TestChooseStandbys(t *testing.T) {
	// Each word is a node: its zone, then its traits. Node 1 leads, and the cap is 3.
	for nodes, want := range map[string][]uint64{
		"a a b b c c":                      {2, 4, 6},
		"a a-down a a":                     {2},
		"a b c-down c-standby":             {4},
		"a b c-dead a-standby c-standby":   {3, 4},
		"a b c-dead a-standby-new":         {3},
		"a b c-dead c-standby-down":        {4},
		"a b c-dead c-standby-learner":     {4},
		"a a b c-standby":                  {2},
		"a a b c-standby-new":              {4},
		"a a b c-standby-flapping":         {4},
		"a b c-draining c-standby":         {3},
		"a b c-leaving c-standby":          nil,
		"a-standby-down a b c":             {2},
		"a b c c-standby-leaving a-unseen": {4, 5},
	} {
		state := &system.State{Nodes: make(map[uint64]system.NodeRecord), Placement: system.PlacementRecord{SystemVoters: 3}}
		seen := make(map[uint64]uptime)
		for i, word := range strings.Fields(nodes) {
			id, is := uint64(i+1), func(trait string) bool { return strings.Contains(word, trait) }
			state.Nodes[id] = system.NodeRecord{
				ID: id, Zone: word[:1], Standby: is("standby"), Learner: is("learner"), Draining: is("draining"), Leaving: is("leaving"),
			}
			observe := func(applies, up bool, d time.Duration) {
				for ; applies && d > 0; d -= interval {
					seen[id] = seen[id].observed(up, voterDeadAfter)
				}
			}
			observe(is("flapping"), false, voterDeadAfter)
			observe(!is("unseen"), true, steadyAfter)
			observe(is("down") || is("new"), false, longGap)
			observe(is("new"), true, time.Second)
			observe(is("dead"), false, voterDeadAfter)
		}
		if got := chooseStandbys(state, 1, seen); !slices.Equal(got, want) {
			t.Errorf("%s: standbys %v, want %v", nodes, got, want)
		}
	}
}

func TestDemotionSteps(t *testing.T) {
	// Replica 1 leads. 1, 3 and 4 are the chosen voters.
	pending, promoted := raft.Members{Voters: hosts(1, 2, 3), NonVoting: hosts(4)}, raft.Members{Voters: hosts(1, 2, 3, 4)}
	demoted := raft.Members{Voters: hosts(1, 3, 4), Demoted: map[uint64]bool{2: true}}
	for name, tc := range map[string]struct {
		second want
		have   raft.Members
		down   uint64
		want   step
	}{
		"promotion first":         {want{standby: true}, pending, 0, step{promote, 4}},
		"also before a removal":   {want{leaving: true}, pending, 0, step{promote, 4}},
		"but not of a dead voter": {want{leaving: true}, pending, 2, step{remove, 2}},
		"the successor is down":   {want{standby: true}, pending, 4, step{}},
		"a live voter":            {want{standby: true}, promoted, 0, step{demote, 2}},
		"a dead voter":            {want{standby: true}, promoted, 2, step{demote, 2}},
		"a chosen voter is down":  {want{standby: true}, promoted, 3, step{}},
		"a stale learner mark":    {want{}, promoted, 0, step{}},
		"leaving with data":       {want{leaving: true, held: true}, demoted, 0, step{add, 2}},
		"leaving without data":    {want{leaving: true}, demoted, 0, step{remove, 2}},
	} {
		p := plan{
			wanted: map[uint64]want{1: {votes: true}, 2: tc.second, 3: {votes: true}, 4: {votes: true}},
			have:   tc.have, self: 1, capped: true, live: func(id uint64) bool { return id != tc.down },
		}
		if got, _ := p.next(); got != tc.want {
			t.Errorf("%s: %v, want %v", name, got, tc.want)
		}
	}
}
