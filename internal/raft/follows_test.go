package raft

import (
	"slices"
	"testing"
)

// A command with Follows enters the log after the ready commands with lower revisions, even if they do not fit into its
// batch, and before those with higher ones. No lower revision is used afterwards.
func TestPlaceBehindANumber(t *testing.T) {
	plain := func(follows int64) *call { return &call{Follows: follows} }
	numbered := func(size int, numbers ...int64) *group {
		g := &group{first: numbers[0]}
		for _, n := range numbers {
			g.calls = append(g.calls, &call{rev: n, Payload: make([]byte, size)})
		}
		return g
	}
	r := &Replica{
		queue: []*call{plain(20), plain(7), plain(0), plain(4), plain(10)},
		ready: []*group{numbered(1, 5, 6), numbered(1, 9), numbered(maxBatchBytes, 15), numbered(1, 25)},
	}
	r.usedRev = 25
	type placed struct{ number, follows int64 }
	for i, want := range [][]placed{
		{{0, 0}, {0, 4}, {5, 0}, {6, 0}, {0, 7}, {9, 0}, {0, 10}},
		{{15, 0}, {0, 20}},
		{{25, 0}},
	} {
		var got []placed
		for _, c := range r.takeLocked(1).calls {
			got = append(got, placed{c.rev, c.Follows})
		}
		if !slices.Equal(got, want) {
			t.Errorf("batch %d is %v, want %v", i+1, got, want)
		}
	}
	r.queue = []*call{plain(30)}
	if r.takeLocked(1); r.usedRev != 30 || len(r.queue)+len(r.ready) > 0 {
		t.Errorf("numbers above %d may be used, %d calls and %d groups are left", r.usedRev, len(r.queue), len(r.ready))
	}
}
