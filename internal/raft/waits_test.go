package raft

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitsCountTheCommandsThatClientsAwait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newOrderedCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		for _, p := range []Proposal{
			{Priority: Ordinary}, {Priority: Release, Revisions: 1}, {Priority: Internal}, {Priority: Ordinary, Patience: BehindOthers},
		} {
			if err := <-nd.add(t, p); err != nil {
				t.Fatal(err)
			}
		}
		if got := nd.r.Waits(); got.Commands != 2 {
			t.Errorf("got %+v, want two commands", got)
		}
	})
}

func TestWaitsIncludeTheQueue(t *testing.T) {
	var w Waits
	now := time.Now()
	w.add([]*call{{queued: now.Add(-time.Hour)}}, now)
	earlier := w
	w.add([]*call{{queued: now.Add(-3 * time.Second)}, {queued: now.Add(-time.Second)}}, now)
	if got := w.MeanSince(earlier); got != 2*time.Second {
		t.Errorf("got a mean of %v, want 2s", got)
	}
}
