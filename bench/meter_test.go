package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

func TestLongRunReportsItsWindows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		err := measure(t.Context(), options{warmup: time.Second, duration: 2 * window}, func(ctx context.Context, m *meter) error {
			for _, ops := range []int{1000, 450, 150} { // in the warm-up and in each window
				for range ops {
					m.add(time.Now())
				}
				timing.Sleep(ctx, window)
			}
			return nil
		}, &out)
		for _, want := range []string{"window end=15s ops/s=30\nwindow end=30s ops/s=10\n", " ops/s=20 ", " slowest-15s/mean=0.50\n"} {
			if err != nil || !strings.Contains(out.String(), want) {
				t.Errorf("output lacks %q: %s, %v", want, &out, err)
			}
		}
	})
}

func TestEarlyTimeoutFailsTheRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		early := premature(ctx, context.DeadlineExceeded)
		<-ctx.Done()
		if late := premature(ctx, context.DeadlineExceeded); ended(early) || !ended(late) {
			t.Errorf("early: %v, late: %v", early, late)
		}
	})
}
