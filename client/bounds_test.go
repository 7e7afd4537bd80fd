package client

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// onRemove calls fn for each release that reaches the fake server.
func (f *fake) onRemove(fn func()) {
	f.onCall.Store(new(func(c *latchkeyv1.Call) {
		if c.GetRemove() != nil {
			fn()
		}
	}))
}

func TestInvalidBounds(t *testing.T) {
	for _, opts := range [][]Option{{HoldAtLeast(-1)}, {HoldAtMost(-1)}, {HoldAtLeast(2), HoldAtMost(1)}} {
		_, err := newOptions(opts)
		wantError(t, err, ErrOption)
	}
}

func TestHoldAtMostNotifiesBeforeItReleases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, began := newFake(t), time.Now()
		g, err := f.Acquire(t.Context(), "a", HoldAtMost(time.Second))
		check(t, err)
		causes := make(chan error, 2)
		f.onRemove(func() { causes <- g.Lost() })
		wantError(t, <-causes, ErrHoldLimit)

		group, err := f.AcquireAll(t.Context(), []string{"a", "b"}, HoldAtMost(time.Second))
		check(t, err)
		f.onRemove(func() { causes <- context.Cause(group.Context()) })
		wantError(t, <-causes, ErrHoldLimit)
		wantError(t, <-causes, ErrHoldLimit)
		if took := time.Since(began); took != 2*time.Second {
			t.Errorf("the holds took %v", took)
		}
	})
}

func TestHoldAtLeast(t *testing.T) {
	const minimum = 2 * time.Second
	for cause, end := range map[error]func(context.Context, *Grant) error{
		ErrReleased: func(ctx context.Context, g *Grant) error { return g.Release(ctx) },
		ErrClosed:   func(ctx context.Context, g *Grant) error { return g.s.Close(ctx) },
	} {
		for timeout, result := range map[time.Duration]error{time.Hour: nil, time.Second: context.DeadlineExceeded} {
			synctest.Test(t, func(t *testing.T) {
				f, began := newFake(t), time.Now()
				g, err := f.Acquire(t.Context(), "a", HoldAtLeast(minimum))
				check(t, err)
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				wantError(t, end(ctx, g), result)
				returned := time.Since(began)
				<-g.Context().Done()
				wantError(t, g.Lost(), cause)
				if held := time.Since(began); held != minimum || returned != min(timeout, minimum) {
					t.Errorf("%v: the call took %v and the hold %v", cause, returned, held)
				}
			})
		}
	}
}

func TestMinimumEndsWithItsPurpose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, began := newFake(t), time.Now()
		g, err := f.Acquire(t.Context(), "b", HoldAtLeast(time.Hour))
		check(t, err)
		monitor := <-f.monitors
		_, err = f.TryAcquireAll(t.Context(), []string{"a", "b"}, HoldAtLeast(time.Hour))
		wantError(t, err, ErrNotAcquired)

		closed := make(chan error)
		go func() { closed <- f.Close(t.Context()) }()
		synctest.Wait()
		_, err = f.Acquire(t.Context(), "c", HoldAtLeast(time.Hour))
		wantError(t, err, ErrClosed)

		time.AfterFunc(time.Second, monitor.deleted)
		check(t, g.Release(t.Context()))
		check(t, <-closed)
		if wantError(t, g.Lost(), ErrTaken); time.Since(began) > time.Minute {
			t.Error("a failed acquire or a lost lock waited for its minimum")
		}
	})
}

func TestSecondCloseWaitsForTheMinimum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		g, err := f.Acquire(t.Context(), "a", HoldAtLeast(time.Second))
		check(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		wantError(t, f.c.Close(ctx), context.Canceled)
		check(t, f.c.Close(t.Context()))
		wantError(t, g.Lost(), ErrClosed)
	})
}

func TestCloseWithEqualBoundsIsNoLoss(t *testing.T) {
	for range 20 { // the order of two timers is random
		synctest.Test(t, func(t *testing.T) {
			f := newFake(t)
			hung, err := f.Acquire(t.Context(), "a", HoldAtMost(time.Second))
			check(t, err)
			g, err := f.Acquire(t.Context(), "b", HoldAtLeast(2*time.Second), HoldAtMost(2*time.Second))
			check(t, err)
			check(t, f.Close(t.Context()))
			wantError(t, hung.Lost(), ErrClosed)
			wantError(t, g.Lost(), ErrClosed)
		})
	}
}

func TestMinimumOfGroup(t *testing.T) {
	for cause, want := range map[error]time.Duration{ErrReleased: 2 * time.Second, ErrTaken: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			f, began := newFake(t), time.Now()
			group, err := f.AcquireAll(t.Context(), []string{"a", "b"}, HoldAtLeast(2*time.Second), HoldAtMost(2*time.Second))
			check(t, err)
			if want == time.Second {
				time.AfterFunc(want, group.Grant("b").taken)
			}
			check(t, group.Release(t.Context()))
			wantError(t, group.Grant("a").Lost(), ErrReleased)
			if wantError(t, group.Lost(), cause); time.Since(began) != want {
				t.Errorf("%v: the release took %v, want %v", cause, time.Since(began), want)
			}
		})
	}
}

func TestCloseKeepsOnlyRunningMinimums(t *testing.T) {
	t.Parallel()
	c, ctx := dialOwned(t, startCluster(t, 1)[0]), minuteContext(t)
	c.plain.Store(true)
	s, grants := open(t, c, longTTL, ""), make(map[string]*Grant)
	_, err := c.Acquire(ctx, "busy")
	check(t, err)
	for name, minimum := range map[string]time.Duration{"long": time.Hour, "short": time.Second, "none": 0} {
		grants[name], err = s.Acquire(ctx, name, HoldAtLeast(minimum))
		check(t, err)
	}
	results := make(chan error, 2)
	for _, name := range []string{"busy", "long"} {
		go func() { _, err := s.Acquire(ctx, name); results <- err }()
	}
	awaitKeys(t, c, "busy", 2)
	ended, cancel := context.WithCancel(ctx)
	cancel()
	wantError(t, s.Close(ended), context.Canceled)
	wantError(t, grants["none"].Lost(), ErrClosed)
	wantError(t, <-results, ErrClosed)
	wantError(t, <-results, ErrClosed)
	for name, keys := range map[string]int{"busy": 1, "none": 0, "short": 0} {
		awaitKeys(t, c, name, keys)
	}
	awaitKeys(t, c, "long", 1)
	check(t, grants["long"].Lost())
	s.life.end(ErrExpired)
}
