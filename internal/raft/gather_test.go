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
				wg.Go(func() {
					g.run(4, func() { ran = append(ran, i) })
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

// The last expected caller runs the functions while the first still yields. The first must then leave the next round alone.
func TestCompleteGatheringRunsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		g := gatherer{yield: func() { <-resume }}
		var ran []int
		for i := range 3 {
			go g.run(2, func() { ran = append(ran, i) })
			synctest.Wait()
		}
		for range 2 {
			if want := []int{0, 1}; !slices.Equal(ran, want) {
				t.Errorf("%v ran, want %v", ran, want)
			}
			resume <- struct{}{}
			synctest.Wait()
		}
		if len(ran) != 3 {
			t.Errorf("%v ran, want all three", ran)
		}
	})
}
