//go:build integration

package sim

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/system"
)

// Several nodes join at once, and members lose their disks and return empty, while nodes crash and links fail.
func TestAutomaticJoining(t *testing.T) {
	first := testenv.Seed(t)
	for round := range uint64(testenv.Sized(1, 40)) {
		o := autoOptions(1 + 2*int((first+round)%2))
		if o.seed = first + round; o.seed%4 == 3 {
			o.factor, o.driver = 3, true
		}
		t.Logf("seed %d, %d nodes at first, factor %d", o.seed, o.members, o.factor)
		synctest.Test(t, func(t *testing.T) { runAutomaticJoining(t, o) })
	}
}

func autoOptions(members int) options {
	return options{splits: fourShards, snapshotEntries: 400, tick: 50 * time.Millisecond, members: members, autopilot: member.Autopilot{Admits: true}}
}

func runAutomaticJoining(t *testing.T, o options) {
	t.Helper()
	c := newCluster(t, o)
	defer c.close()
	rnd, w := rand.New(rand.NewPCG(o.seed, 30)), newWorkload(t, c)
	f := &fleet{c: c, size: 5, flaky: true}
	c.net.setFaults(faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 5, loseAnswer: 5, slow: 60})
	w.start(2)
	chaos{transfers: time.Second, campaigns: 4 * time.Second, cuts: 3 * time.Second, deaths: 3 * time.Second}.wreakMembers(w)
	for slot := o.size() + 1; slot <= f.size; slot++ {
		f.startEmpty(slot)
	}
	f.awaitSettled()
	losses := 1
	if o.factor == 0 {
		losses += rnd.IntN(2)
	}
	for _, i := range rnd.Perm(int(f.size))[:losses] {
		f.loseDisks(uint64(i) + 1)
	}
	c.eventually("the lost members are replaced", func() bool { return len(c.all()) == int(f.size)+losses })
	time.Sleep(time.Second)
	w.end()
	w.calm()
	w.wg.Wait()
	f.awaitSettled()
	if removed := c.newestState().Removed; len(removed) != losses {
		t.Errorf("%d members were removed after %d losses", len(removed), losses)
	}
	w.verify(w.settle())
}

func runFleet(t *testing.T, o options, test func(t *testing.T, f *fleet)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, o)
		defer c.close()
		test(t, &fleet{c: c, size: o.size()})
	})
}

func TestReplacementAtTheFactor(t *testing.T) {
	o := autoOptions(3)
	o.factor, o.driver = 3, true
	runFleet(t, o, func(_ *testing.T, f *fleet) {
		f.loseDisks(2)
		f.awaitSettled()
	})
}

func TestJoiningAndReplacementWithCappedVoters(t *testing.T) {
	o := autoOptions(4)
	o.factor, o.driver = 3, true
	runFleet(t, o, func(_ *testing.T, f *fleet) {
		f.c.configure(func(p *system.PlacementRecord) { p.SystemVoters = 3 })
		voters := f.c.awaitVoters()
		f.size++
		f.startEmpty(f.size)
		f.awaitSettled()
		for _, slot := range []uint64{f.size, voters[0]} {
			f.loseDisks(slot)
			f.awaitSettled()
			f.c.awaitVoters()
		}
	})
}

// Without the driver, the lost member's replicas stay where they are.
func TestSameVolumeIsLostTwice(t *testing.T) {
	o := autoOptions(3)
	o.factor = 3
	runFleet(t, o, func(t *testing.T, f *fleet) {
		t.Helper()
		for range 2 {
			f.loseDisks(3)
			f.c.eventually("the node is back", func() bool { return len(f.c.alive()) == 3 })
			time.Sleep(3 * time.Second)
			if f.in(3).running().member.CheckJoined() == nil {
				t.Error("the node is ready before it has its replicas")
			}
		}
	})
}

func TestLiveMemberIsNotReplaced(t *testing.T) {
	runFleet(t, autoOptions(3), func(t *testing.T, f *fleet) {
		t.Helper()
		f.c.net.sever(link{1, 3}, link{3, 1}) // node 1 hears of node 3 only over a detour
		f.startEmpty(3)
		time.Sleep(15 * time.Second)
		if state := f.c.newestState(); state.Cluster.Members != 0 {
			t.Errorf("the members changed: %v", state.Nodes)
		}
	})
}

func TestReplacementNeedsEachShardsQuorum(t *testing.T) {
	o := autoOptions(3)
	o.factor = 1
	runFleet(t, o, func(t *testing.T, f *fleet) {
		t.Helper()
		f.stop(2)
		f.startEmpty(2)
		time.Sleep(15 * time.Second)
		if state := f.c.newestState(); state.Cluster.Members != 0 {
			t.Errorf("the members changed: %v", state.Nodes)
		}
	})
}

func TestDeadMembersAreRemovedDownToTheMinimum(t *testing.T) {
	o := autoOptions(5)
	o.autopilot.RemoveAfter, o.autopilot.MinMembers = 10*time.Second, 4
	runFleet(t, o, func(t *testing.T, f *fleet) {
		t.Helper()
		f.stop(4)
		f.stop(5)
		time.Sleep(9 * time.Second)
		if state := f.c.newestState(); state.Cluster.Members != 0 {
			t.Fatalf("the members changed early: %v", state.Nodes)
		}
		time.Sleep(20 * time.Second)
		if state := f.c.newestState(); len(state.Nodes) != 4 || len(state.Voters()) != 4 || len(state.Cluster.Excluded) != 0 {
			t.Errorf("the members are %v, and %q are excluded", state.Nodes, state.Cluster.Excluded)
		}
	})
}

// A node that was partitioned has missed all others, and must remove none of them.
func TestPartitionedLeaderRemovesNobody(t *testing.T) {
	o := autoOptions(3)
	o.autopilot.RemoveAfter, o.autopilot.MinMembers = 5*time.Second, 1
	runFleet(t, o, func(t *testing.T, f *fleet) {
		t.Helper()
		f.c.net.sever(slices.Concat(f.c.linksOf(1), f.c.linksOf(2))...)
		time.Sleep(10 * time.Second)
		f.c.net.heal()
		f.c.net.sever(f.c.linksOf(3)...)
		time.Sleep(4 * time.Second)
		if state := f.c.newestState(); state.Cluster.Members != 0 {
			t.Errorf("the members changed: %v", state.Nodes)
		}
	})
}

func TestRemovedNameJoinsWhenAllowed(t *testing.T) {
	runFleet(t, autoOptions(3), func(t *testing.T, f *fleet) {
		t.Helper()
		s := f.c.at(1).member.Service(false)
		if err := s.RemoveMember(t.Context(), 3); err != nil {
			t.Fatal(err)
		}
		f.loseDisks(3)
		time.Sleep(10 * time.Second)
		if members := s.State().Nodes; len(members) != 2 {
			t.Fatalf("an excluded node has joined: %v", members)
		}
		if err := s.SetExcluded(t.Context(), address("node", 3), false); err != nil {
			t.Fatal(err)
		}
		f.awaitSettled()
	})
}

// Each of the two removals is safe alone.
func TestFirstTwoRemovalsDoNotRace(t *testing.T) {
	runFleet(t, autoOptions(2), func(t *testing.T, f *fleet) {
		t.Helper()
		cluster := f.c.at(1).cluster
		if err := cluster.RemoveMember(t.Context(), 2, true, 0); err != nil {
			t.Fatal(err)
		}
		if err := cluster.RemoveMember(t.Context(), 1, true, 0); !errors.Is(err, system.ErrMembersChanged) {
			t.Errorf("the second removal: %v", err)
		}
	})
}

func TestUnfinishedRemovalBlocksOtherChanges(t *testing.T) {
	o := autoOptions(7)
	o.factor = 3 // without the driver, no removal finishes
	runFleet(t, o, func(t *testing.T, f *fleet) {
		t.Helper()
		time.Sleep(3 * time.Second)
		s := f.c.at(7).member.Service(true)
		remove := func(id uint64, want error) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if err := s.RemoveMember(ctx, id); !errors.Is(err, want) {
				t.Errorf("remove %d: %v, want %v", id, err, want)
			}
		}
		remove(1, context.DeadlineExceeded)
		remove(2, system.ErrLeaving) // of the same copyset
		if _, err := s.AddMember(t.Context(), []string{address("peer", 1)}, false); !errors.Is(err, system.ErrLeaving) {
			t.Errorf("add the leaving member's URL: %v", err)
		}
		f.stop(1)
		time.Sleep(3 * time.Second)
		remove(4, system.ErrLeaving)
	})
}
