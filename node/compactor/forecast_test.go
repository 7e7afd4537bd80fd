package compactor

import (
	"testing"
	"time"
)

func TestRetentionForecast(t *testing.T) {
	const live = 500
	steady := func(s int64) int64 { return 100 * s }
	for _, tc := range []struct {
		name               string
		period             time.Duration
		revisions, seconds int64
		// history returns the bytes of history at a second. Every second has two revisions.
		history func(second int64) int64
		want    float64
	}{
		{"one hour", time.Hour, 0, 3, steady, 100 * 7200},
		{"a day is compacted hourly", 24 * time.Hour, 0, 60, steady, 100 * 25 * 3600},
		{"revisions", 0, 1000, 60, steady, 50*1000 + 100*300},
		{"compactions", 10 * time.Second, 0, 65, func(s int64) int64 { return steady(10 + s%10) }, 100 * 20},
		{"catch-up", time.Hour, 0, 60, func(s int64) int64 { return min(max(s-18, 0), 5) * 1e6 }, 5e6},
		{"history from before a restart", time.Hour, 0, 600, func(s int64) int64 { return 1e6 + steady(s) }, 1e6 + 100*3600},
		{"load began a minute ago", time.Hour, 0, 2000, func(s int64) int64 { return steady(max(s-1940, 0)) }, 100 * 7200},
		{"load ended five minutes ago", time.Hour, 0, 2000, func(s int64) int64 { return steady(min(s, 1700)) }, 100 * 1700},
		{"a burst every five minutes", time.Hour, 0, 2000, func(s int64) int64 { return steady(s - s%300) }, 100 * 7200},
	} {
		f := retentionForecast{period: tc.period, revisions: tc.revisions}
		for s := range tc.seconds + 1 {
			for range 2 { // lock commands cause extra checks
				f.observe(storeSample{at: time.Unix(s, 0), retained: live + tc.history(s), current: live, revision: 2 * s})
			}
		}
		if got := f.peak(); got != live+tc.want || len(f.steps) > longRateWindow {
			t.Errorf("%s: %.0f bytes from %d samples, want %.0f", tc.name, got, len(f.steps), live+tc.want)
		}
	}
}
