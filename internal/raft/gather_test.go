package raft

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
)

// Functions that arrive while the first caller yields run right after its function, without another yield, and no
// caller returns earlier. A later function starts a new round.
func TestGatherer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		g := gatherer{yield: func() { <-resume }}
		for range 2 {
			var ran []int
			var wg sync.WaitGroup
			for i := range 3 {
				if g.gathering() != (i > 0) {
					t.Errorf("with %d functions gathering is %v", i, g.gathering())
				}
				wg.Go(func() {
					g.run(func() { ran = append(ran, i) })
					if !slices.Equal(ran, []int{0, 1, 2}) {
						t.Errorf("%d returned when %v had run", i, ran)
					}
				})
				synctest.Wait()
			}
			resume <- struct{}{}
			wg.Wait()
		}
	})
}

// An announcing command joins those of other shards that are being gathered, even if no turn is free.
func TestGatheredNeedNoTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := makeCluster(t, 3, cluster{oracle: &counter{last: 1}})
		defer c.close()
		a, _ := c.leader(0)
		if err := a.announceOnce("x"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		h, resume := a.r.host, make(chan struct{})
		for range cap(h.turns) {
			h.turns.take(t.Context())
		}
		h.gatherer.yield = func() { <-resume }
		var wg sync.WaitGroup
		wg.Go(func() { h.gatherer.run(func() {}) })
		synctest.Wait()
		wg.Go(func() {
			if err := a.announceOnce("x"); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		if n := len(h.gatherer.gathered); n != 2 {
			t.Errorf("%d are gathered, want 2", n)
		}
		close(resume)
		wg.Wait()
	})
}
