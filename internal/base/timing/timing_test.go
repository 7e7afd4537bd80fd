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
	for _, tc := range []struct{ last, first, limit, want time.Duration }{
		{0, 10, 50, 10},
		{3, 10, 50, 10},
		{10, 10, 50, 20},
		{20, 10, 50, 40},
		{40, 10, 50, 50},
		{50, 10, 50, 50},
		{0, 10, 5, 5},
	} {
		if got := Backoff(tc.last, tc.first, tc.limit); got != tc.want {
			t.Errorf("%+v: got %v", tc, got)
		}
	}
}
