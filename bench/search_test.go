package main

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestHighestRate(t *testing.T) {
	for _, capacity := range []float64{0, lowestRate, 333, firstRate, 20_000} {
		trials := 0
		got, err := highestRate(func(rate float64) (bool, error) {
			trials++
			return rate <= capacity && trials > 1, nil // the first trial meets a stall
		})
		if err != nil || got > capacity || got*resolution < capacity {
			t.Errorf("found %v of %v: %v", got, capacity, err)
		}
	}
}

// slowRelease acquires at once, and takes this long to release.
type slowRelease time.Duration

func (slowRelease) Lock(context.Context) error { return nil }

func (s slowRelease) Unlock(context.Context) error {
	time.Sleep(time.Duration(s))
	return nil
}

func TestOpenLoopCountsFromTheScheduledStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startOpenLoop(t.Context(), options{p99: 10 * time.Millisecond}, []locker{slowRelease(time.Millisecond)})
		defer l.stop()
		for rate, want := range map[int]bool{200: true, 2000: false} {
			got, err := l.run(t.Context(), float64(rate), time.Second)
			if err != nil || got.passed() != want || (got.times.Count() == rate) != want {
				t.Errorf("at %d/s: %d of %d were late, %v", rate, got.late, got.times.Count(), err)
			}
		}
	})
}

func TestSearchNeedsLocksWithSessions(t *testing.T) {
	for _, args := range [][]string{{"-p99", "10ms"}, {"-p99", "10ms", "-work", "lock", "-store", "redis"}, {"-pid", "x"}} {
		if _, err := parse(args, io.Discard); err == nil {
			t.Errorf("parsed %q", args)
		}
	}
}
