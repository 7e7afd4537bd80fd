package timing

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleep(t *testing.T) {
	for _, tc := range []struct {
		name             string
		d, timeout, took time.Duration
		want             bool
	}{
		{"the pause ends first", time.Second, time.Hour, time.Second, true},
		{"the context ends first", time.Hour, time.Second, time.Second, false},
		{"the context has ended", time.Hour, 0, 0, false},
		{"zero pause", 0, time.Hour, 0, true},
		{"negative pause", -time.Second, time.Hour, 0, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), tc.timeout)
				defer cancel()
				began := time.Now()
				got := Sleep(ctx, tc.d)
				if took := time.Since(began); got != tc.want || took != tc.took {
					t.Errorf("got %t after %v, want %t after %v", got, took, tc.want, tc.took)
				}
			})
		})
	}
}

func TestBackoff(t *testing.T) {
	for _, tc := range []struct {
		backoff Backoff
		want    []time.Duration
	}{
		{Backoff{First: 10, Max: 50}, []time.Duration{10, 20, 40, 50, 50}},
		{Backoff{First: 10, Max: 5}, []time.Duration{5, 5}},
	} {
		b := tc.backoff
		for range 2 {
			if b.Last() != 0 || b.After(0) != 0 {
				t.Errorf("%+v has a pause before the first failure", b)
			}
			for i, want := range tc.want {
				if got, counted := b.Next(), b.After(i+1); got != want || b.Last() != want || counted != want {
					t.Errorf("%+v: pause %d is %v, or %v by count, want %v", b, i+1, got, counted, want)
				}
			}
			b.Reset()
		}
	}
}

func TestBackoffFollowsItsMax(t *testing.T) {
	b := Backoff{First: 10, Max: 4}
	b.Next()
	b.Max = 50
	if got := b.Next(); got != 8 {
		t.Errorf("the pause after 4 is %v", got)
	}
}
