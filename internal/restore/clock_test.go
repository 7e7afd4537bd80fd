package restore

import (
	"testing"
	"time"
)

func TestFirstRevision(t *testing.T) {
	for _, tc := range []struct {
		now         time.Time
		above, want int64
		fromClock   bool
	}{
		{time.Unix(1_800_000_000, 0), 7, 1_800_000_000_000_000, true},
		{time.Unix(1, 0), 5_000_000, 1_005_000_000, false},
		{time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC), 7, 7 << 50, true},
	} {
		if got, fromClock := FirstRevision(tc.now, tc.above); got != tc.want || fromClock != tc.fromClock {
			t.Errorf("%+v: got %d, %t", tc, got, fromClock)
		}
	}
}
