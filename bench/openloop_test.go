package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// slowRelease acquires at once, and takes this long to release.
type slowRelease time.Duration

func (slowRelease) Lock(context.Context) error { return nil }

func (s slowRelease) Unlock(context.Context) error {
	time.Sleep(time.Duration(s))
	return nil
}

func TestOpenLoopCountsFromTheScheduledStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startOpenLoop(t.Context(), options{}, []locker{slowRelease(time.Millisecond)})
		defer l.stop()
		for rate, backlog := range map[int]bool{200: false, 2000: true} {
			got := new(trial)
			err := l.measure(t.Context(), got, float64(rate), time.Now(), time.Second)
			if err != nil || got.times.Count() != rate || (got.late > rate/100) != backlog {
				t.Errorf("at %d/s: %d of %d were late, %v", rate, got.late, got.times.Count(), err)
			}
		}
	})
}
