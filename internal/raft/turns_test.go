package raft

import (
	"testing"
	"testing/synctest"
	"time"
)

// testTurns schedules the turns of one replica, whose commands commit when the test ends their part.
type testTurns struct {
	turns

	replica Replica
	started chan turnPart
}

// newTestTurns returns a schedule whose recent turns had the given number of commands.
func newTestTurns(commands int) *testTurns {
	s := &testTurns{started: make(chan turnPart, 1)}
	s.last, s.run = new(turn), func(n *turn, _ []*Replica) { s.started <- n.part(n.commands) }
	for range len(s.peaks) {
		s.commit(commands)
	}
	return s
}

func (s *testTurns) propose(commands int) (_ turnPart, waited time.Duration) {
	began := time.Now()
	if start := s.join(&s.replica, commands); start != nil {
		start()
	}
	part := <-s.started
	return part, time.Since(began)
}

func (s *testTurns) commit(commands int) (waited time.Duration) {
	part, waited := s.propose(commands)
	part.end()
	part.end()
	return waited
}

func TestTurnWaits(t *testing.T) {
	for name, tc := range map[string]struct {
		usual, commands int
		before          func(s *testTurns)
		want            time.Duration
	}{
		"a lone client":               {usual: 1, commands: 1},
		"a lone client after a crowd": {usual: 8, commands: 1, before: func(s *testTurns) { s.commit(1) }},
		"beside a stalled burst":      {usual: 1, commands: 1, before: func(s *testTurns) { s.propose(500) }},
		"the whole crowd":             {usual: 8, commands: 8},
		"a large entry":               {usual: 500, commands: manyCommands},
		"part of the crowd":           {usual: 8, commands: 7, want: maxTurnGap},
		"after a pause": {
			usual: 8, commands: 7, want: maxTurnGap - time.Millisecond, before: func(*testTurns) { time.Sleep(time.Millisecond) },
		},
		"the rest arrives": {
			usual: 8, commands: 7, want: time.Millisecond,
			before: func(s *testTurns) { time.AfterFunc(time.Millisecond, func() { s.add(&s.replica) }) },
		},
		"a lone client whose gateway applies before the leader": {usual: 8, commands: 1, want: time.Microsecond, before: func(s *testTurns) {
			part, _ := s.propose(1)
			time.AfterFunc(time.Microsecond, part.end)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newTestTurns(tc.usual)
				if tc.before != nil {
					tc.before(s)
				}
				if waited := s.commit(tc.commands); waited != tc.want {
					t.Errorf("waited for %v, want %v", waited, tc.want)
				}
			})
		})
	}
}

func (t *turns) inFlight() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last.pending + len(t.waiting)
}

// A batch releases its turn in every case: if it applies, if the term ends before or after it gets revisions, and in a
// partition.
func TestTurnsComeBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		oracle := &stuck{last: 1}
		c := makeCluster(t, 3, cluster{oracle: oracle})
		defer c.close()
		for round := range 6 {
			a, _ := c.leader(0)
			oracle.stands.Store(round%3 == 1)
			added := make(chan error, 8)
			for range cap(added) {
				go func() {
					_, err := a.r.Submit(t.Context(), Proposal{Kind: kindAdd, Payload: []byte("x"), Revisions: 1, Priority: Ordinary})
					added <- err
				}()
			}
			if round > 1 {
				time.Sleep(time.Duration(round) * 100 * time.Microsecond)
			} else {
				synctest.Wait()
			}
			if taken := a.r.host.turns.inFlight(); round%3 == 1 && taken == 0 {
				t.Fatal("no turn is taken while the oracle stands: the round shows nothing")
			}
			c.handOver(c.other(a))
			for a.r.Serving() != 0 {
				time.Sleep(time.Millisecond)
			}
			oracle.stands.Store(false)
			for range cap(added) {
				<-added
			}
		}
		last, _ := c.leader(0)
		if err := last.addOnce("x"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		for _, nd := range c.nodes {
			if taken := nd.r.host.turns.inFlight(); taken != 0 {
				t.Errorf("%d turns of a node are still taken", taken)
			}
		}
	})
}
