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
		ErrClosed:   func(ctx context.Context, g *Grant) error { return g.s.c.Close(ctx) },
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
