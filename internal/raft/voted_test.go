package raft

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// The requester's term confirms a current leader, but never one that was deposed before the request was sent.
func TestQuestionsProveLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		a, term := c.leader(0)
		if _, err := c.add(a, "x"); err != nil {
			t.Fatal(err)
		}
		b := c.other(a)
		// The election and the write need only a quorum, which may not include b.
		await(t, func() bool { return b.r.Voted().Term >= term })
		before := b.r.Voted()
		if before != (Voted{ReplicaID: b.id, Term: term}) {
			t.Fatalf("a follower in term %d says %+v", term, before)
		}
		for _, tc := range []struct {
			name  string
			voted Voted
			want  bool
		}{
			{"a follower", before, true},
			{"one that has not heard of the term", Voted{ReplicaID: b.id, Term: term - 1}, true},
			{"one that has voted in a later term", Voted{ReplicaID: b.id, Term: term + 1}, false},
			{"the leader itself", a.r.Voted(), false},
			{"nobody", Voted{}, false},
			{"no member", Voted{ReplicaID: 9, Term: term}, false},
		} {
			if got := a.r.confirmedBy(tc.voted); got != tc.want {
				t.Errorf("asked by %s: proved %t", tc.name, got)
			}
		}
		if b.r.confirmedBy(a.r.Voted()) {
			t.Error("a follower is proved to lead")
		}
		c.net.isolate(c.addr(a.id))
		hear := deafen(a)
		defer hear()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := a.r.ConfirmFor(ctx, before); err != nil {
			t.Errorf("asked before it was deposed: %v", err)
		}
		successor, later := c.leader(term)
		for _, nd := range c.nodes {
			if nd == a {
				continue
			}
			await(t, func() bool { return nd.r.Voted().Term >= later })
			if a.r.confirmedBy(nd.r.Voted()) {
				t.Errorf("node %d, which has another leader, proves the deposed one", nd.id)
			}
			if nd != successor && !successor.r.confirmedBy(nd.r.Voted()) {
				t.Errorf("node %d does not prove its leader", nd.id)
			}
		}
		if a.r.Serving() != term {
			t.Fatal("the deposed leader knows: the run shows nothing")
		}
		// Dragonboat learns of the later term, but the Replica gets no leader report.
		c.net.heal()
		await(t, func() bool { return a.r.Voted().Term >= later })
		if a.r.Serving() != term || a.r.confirmedBy(before) {
			t.Error("a leader that has voted for another is proved")
		}
	})
}

// Of five voters two are no majority.
func TestQuestionsProveNoLeaderOfFive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		a, _ := c.leader(0)
		if b := c.other(a); a.r.confirmedBy(b.r.Voted()) {
			t.Error("proved by two of five")
		}
	})
}

func TestWitnessesCompleteAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		a, term := c.leader(0)
		var others []uint64
		for _, nd := range c.nodes {
			if nd != a {
				others = append(others, nd.id)
			}
		}
		for name, tc := range map[string]struct {
			voted Voted
			want  bool
		}{
			"one witness":              {Voted{others[0], term, [MaxWitnesses]uint64{others[1]}}, true},
			"the leader asks with two": {Voted{a.id, term, [MaxWitnesses]uint64{others[0], 0, others[1]}}, true},
			"the leader asks with one": {Voted{a.id, term, [MaxWitnesses]uint64{others[0]}}, false},
			"the same replica twice":   {Voted{others[0], term, [MaxWitnesses]uint64{others[0], a.id}}, false},
			"a witness that is gone":   {Voted{others[0], term, [MaxWitnesses]uint64{9}}, false},
			"a later term":             {Voted{others[0], term + 1, [MaxWitnesses]uint64{others[1], others[2]}}, false},
		} {
			if got := a.r.confirmedBy(tc.voted); got != tc.want {
				t.Errorf("%s: proved %t", name, got)
			}
		}
	})
}
