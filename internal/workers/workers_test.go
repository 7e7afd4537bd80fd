package workers

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// A bubble fails if a goroutine is left in it, so that each of these tests is one of Close, too.

func TestGoroutinesAreUsedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pool
		defer p.Close()
		var wg sync.WaitGroup
		ran := 0
		for range 10 {
			p.Go(&wg, func() { ran++ })
			wg.Wait()
		}
		if ran != 10 || len(p.idle) != 1 {
			t.Errorf("%d functions ran on %d goroutines, want 10 on one", ran, len(p.idle))
		}
	})
}

func TestNoFunctionWaitsForAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pool
		defer p.Close()
		var wg sync.WaitGroup
		var running atomic.Int32
		end := make(chan struct{})
		for range 3 * maxIdle {
			p.Go(&wg, func() {
				running.Add(1)
				<-end
			})
		}
		synctest.Wait()
		if n := running.Load(); n != 3*maxIdle {
			t.Errorf("%d of %d functions run", n, 3*maxIdle)
		}
		close(end)
		wg.Wait()
		if len(p.idle) != maxIdle {
			t.Errorf("%d goroutines are kept, want %d", len(p.idle), maxIdle)
		}
	})
}

func TestFunctionsOutliveClose(t *testing.T) {
	synctest.Test(t, func(*testing.T) {
		var p Pool
		var wg sync.WaitGroup
		end := make(chan struct{})
		p.Go(&wg, func() { <-end })
		p.Close()
		p.Go(&wg, func() { close(end) })
		wg.Wait()
	})
}
