package client

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A grant keeps the first reason for its end, whenever its context is created.
func TestGrantKeepsItsFirstCause(t *testing.T) {
	ends := map[error]func(context.Context, *fake, *Grant){
		ErrReleased: func(ctx context.Context, _ *fake, g *Grant) { _ = g.Release(ctx) },
		ErrTaken:    func(_ context.Context, _ *fake, g *Grant) { g.taken() },
		ErrClosed:   func(ctx context.Context, f *fake, _ *Grant) { _ = f.Close(ctx) },
		ErrExpired:  func(_ context.Context, f *fake, _ *Grant) { f.suspend() },
	}
	for first := range ends {
		for second := range ends {
			for created := range 3 {
				synctest.Test(t, func(t *testing.T) {
					f := newFake(t)
					g := f.hold(t, "a")
					check(t, g.Lost())
					for step, cause := range []error{first, second} {
						if step == created {
							g.Context()
						}
						ends[cause](t.Context(), f, g)
						wantError(t, g.Lost(), first)
					}
					wantError(t, context.Cause(g.Context()), first)
				})
			}
		}
	}
}

func TestGrantContextRacesWithItsEnd(t *testing.T) {
	for range 100 {
		synctest.Test(t, func(t *testing.T) {
			f := newFake(t)
			g := f.hold(t, "a")
			var contexts [2]context.Context
			var lost error
			var wg sync.WaitGroup
			for _, step := range []func(){
				func() { contexts[0] = g.Context() },
				func() { contexts[1] = g.Context() },
				func() { _ = g.Release(t.Context()); lost = g.Lost() },
				func() { _ = f.Close(t.Context()) },
			} {
				wg.Go(func() { time.Sleep(watchDelay); step() }) // the watch starts then too
			}
			if wg.Wait(); contexts[0] != contexts[1] || lost == nil {
				t.Fatalf("the contexts are %v, and Lost returned %v", contexts, lost)
			}
			wantError(t, context.Cause(contexts[0]), lost)
		})
	}
}

// Each grant is watched after watchDelay, whichever of its neighbors have been released.
func TestWatchesStartOnTime(t *testing.T) {
	const locks = 4
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		for released := range 1 << locks {
			var grants []*Grant
			began := time.Now()
			for i := range locks {
				grants = append(grants, f.hold(t, fmt.Sprint(i)))
				time.Sleep(time.Millisecond)
			}
			for i, g := range grants {
				for range 2 * (released >> i & 1) {
					check(t, g.Release(t.Context()))
				}
			}
			grants = append(grants, f.hold(t, fmt.Sprint(locks)))
			time.Sleep(2 * watchDelay)
			for i, g := range grants {
				if released>>i&1 == 1 {
					continue
				}
				if len(f.monitors) == 0 {
					t.Fatalf("released %04b: lock %d is not watched", released, i)
				}
				m := <-f.monitors
				if after := m.began.Sub(began) - time.Duration(i)*time.Millisecond; m.key != fmt.Sprint(i, "/ab") || after != watchDelay {
					t.Fatalf("released %04b: %s was watched %v after the grant of lock %d", released, m.key, after, i)
				}
				m.deleted()
				synctest.Wait()
				wantError(t, g.Lost(), ErrTaken)
			}
		}
	})
}

func TestSecondReleaseLeavesTheNextGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		old := f.hold(t, "a")
		go f.Acquire(t.Context(), "a")
		for range 2 {
			synctest.Wait()
			check(t, old.Release(t.Context()))
		}
		_, err := f.TryAcquire(t.Context(), "a")
		wantError(t, err, ErrNotAcquired)
	})
}

// The bound of a release includes its first attempt.
func TestUnansweredReleaseEnds(t *testing.T) {
	for _, timeout := range []time.Duration{0, time.Millisecond, time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			f := newFake(t)
			g, began := f.hold(t, "a"), time.Now()
			f.freeze()
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			wantError(t, g.Release(ctx), context.DeadlineExceeded)
			if took := time.Since(began); took != min(timeout, fakeTTL) {
				t.Errorf("a release with a timeout of %v took %v", timeout, took)
			}
			if !f.sweeps("a") {
				t.Error("the release does not continue in the background")
			}
		})
	}
}
