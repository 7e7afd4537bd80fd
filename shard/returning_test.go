package shard

import (
	"testing"
	"time"
)

func TestReturningLeases(t *testing.T) {
	type check struct {
		at            time.Duration
		idle, release bool
	}
	const s = time.Second
	for name, checks := range map[string][]check{
		"used once":          {{0, false, false}, {2 * s, false, false}, {4 * s, true, true}},
		"released twice":     {{0, true, true}, {2 * s, true, true}},
		"returns":            {{0, true, true}, {10 * s, false, false}, {12 * s, true, false}, {69 * s, true, false}, {70 * s, true, true}},
		"keeps returning":    {{0, true, true}, {50 * s, false, false}, {100 * s, false, false}, {150 * s, true, false}},
		"returns much later": {{0, true, true}, {61 * s, false, false}, {63 * s, true, true}},
	} {
		var r returningLeases
		for _, c := range checks {
			if got := r.releases(c.at, 1, c.idle); got != c.release {
				t.Errorf("%s: at %v, releases returned %v", name, c.at, got)
			}
		}
	}
}

func TestReturningLeasesAreBounded(t *testing.T) {
	var r returningLeases
	for id := range int64(2 * maxRemembered) {
		if !r.releases(0, id, true) {
			t.Fatalf("the idle lease %d was kept", id)
		}
	}
	if len(r.leases) != maxRemembered {
		t.Errorf("%d leases are remembered, want %d", len(r.leases), maxRemembered)
	}
	r.releases(returnWindow, -1, true)
	if len(r.leases) != 1 {
		t.Errorf("%d leases are remembered after the window, want 1", len(r.leases))
	}
}
