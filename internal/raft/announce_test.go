package raft

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// announceOnce adds to a cell with an announcing command.
func (nd *testNode) announceOnce(cell string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	_, err := nd.r.Submit(ctx, Proposal{
		Kind: kindAdd, Payload: []byte(cell), Announces: true, Writes: Writes{Spans: []keys.Span{keys.Point([]byte(cell))}},
	})
	return err
}

// The first announcing command of each term requests a revision. Later ones do not, and they release their turns
// however the term ends.
func TestAnnouncedNumbersAreNotAskedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		oracle := &counter{last: 1}
		c := makeCluster(t, 3, cluster{oracle: oracle})
		defer c.close()
		term, added := uint64(0), 0
		for round := range int64(3) {
			var a *testNode
			a, term = c.leader(term)
			var wg sync.WaitGroup
			for range 3 {
				if err := a.announceOnce("x"); err != nil {
					t.Fatal(err)
				}
				added++
			}
			if oracle.last != 2+round {
				t.Fatalf("round %d: %d numbers were asked for, want one a term", round, oracle.last-1)
			}
			for range 8 {
				wg.Go(func() { _ = a.announceOnce("y") })
			}
			time.Sleep(time.Duration(round) * 100 * time.Microsecond)
			c.handOver(c.other(a))
			wg.Wait()
			await(t, func() bool { return a.r.host.turns.inFlight() == 0 })
		}
		nd, _ := c.leader(term)
		if err := nd.announceOnce("x"); err != nil {
			t.Fatal(err)
		}
		if got := nd.m.get("x"); got != uint64(added+1) {
			t.Errorf("added %d times, applied %d times", added+1, got)
		}
	})
}

// An announcing command shares the entry of a command that is waiting for its revision. If that command is abandoned,
// it is proposed alone.
func TestAnnouncingGoesWithNumbers(t *testing.T) {
	for name, answers := range map[string]bool{"the oracle answers": true, "the other is given up": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				oracle := &stuck{last: 1}
				c := makeCluster(t, 3, cluster{oracle: oracle})
				defer c.close()
				a, _ := c.leader(0)
				if err := a.announceOnce("x"); err != nil {
					t.Fatal(err)
				}
				before := a.r.Applied()
				oracle.stands.Store(true)
				ctx, giveUp := context.WithCancel(t.Context())
				defer giveUp()
				var wg sync.WaitGroup
				wg.Go(func() {
					if _, err := a.r.Submit(ctx, Proposal{Kind: kindAdd, Payload: []byte("y"), Revisions: 1}); (err == nil) != answers {
						t.Errorf("the command with a number: %v", err)
					}
				})
				synctest.Wait()
				wg.Go(func() {
					if err := a.announceOnce("x"); err != nil {
						t.Error(err)
					}
				})
				synctest.Wait()
				if answers {
					oracle.stands.Store(false)
				} else {
					giveUp()
				}
				wg.Wait()
				if n := a.r.Applied() - before; n != 1 {
					t.Errorf("%d entries, want one", n)
				}
			})
		})
	}
}
