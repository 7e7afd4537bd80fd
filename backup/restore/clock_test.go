package restore

import (
	"fmt"
	"strconv"
	"testing"
	"time"
)

func date(year int, month time.Month, day int) time.Time {
	return time.Date(year, month, day, 0, 0, 0, 0, time.UTC)
}

func TestFirstRevision(t *testing.T) {
	const year = 365 * 24 * 3600 * 100_000
	for _, tc := range []struct {
		name        string
		now         time.Time
		above, want int64
		fromClock   bool
	}{
		{"low backup", date(2027, 1, 1), 7, year, true},
		{"just behind the clock", date(2027, 1, 1), year - 1, year, true},
		{"ahead of the clock", date(2027, 1, 1), year, year + 1_000_000_000, false},
		{"14 digits", date(2027, 1, 1), 9e13, 9e13 + 1_000_000_000, false},
		{"15 digits", time.Unix(1_800_000_000, 0), 1e14, 1_800_000_000_000_000, true},
		{"16 digits", time.Unix(1_800_000_000, 0), 1_798_273_632_933_285, 1_800_000_000_000_000, true},
		{"16 digits, ahead of the clock", time.Unix(1_800_000_000, 0), 2e15, 2e15 + 1_000_000_000, false},
		{"unset clock", time.Unix(1, 0), 5_000_000, 1_005_000_000, false},
		{"clock before the epoch", date(2025, 12, 31), 7, 1_000_000_007, false},
		{"clock in the far future", date(9999, 1, 1), 7, 7 << 50, true},
	} {
		if got, fromClock := FirstRevision(tc.now, tc.above); got != tc.want || fromClock != tc.fromClock {
			t.Errorf("%s: got %d, %t, want %d, %t", tc.name, got, fromClock, tc.want, tc.fromClock)
		}
	}
}

// A cluster is restored every month from a backup of its predecessor, and runs at the highest supported rate.
// Lua's cjson writes numbers with %.14g.
func TestRevisionsKeep14DigitsUntil2057(t *testing.T) {
	highest := int64(7)
	for now := date(2026, 12, 1); now.Before(date(2057, 9, 1)); now = now.AddDate(0, 1, 0) {
		first, fromClock := FirstRevision(now, highest)
		if !fromClock || first <= highest {
			t.Fatalf("%v: revision %d after %d; from the clock: %t", now, first, highest, fromClock)
		}
		highest = first + 99_999*int64(now.AddDate(0, 1, 0).Sub(now)/time.Second)
		if got := fmt.Sprintf("%.14g", float64(highest)); got != strconv.FormatInt(highest, 10) {
			t.Fatalf("%v: revision %d comes back as %s", now, highest, got)
		}
	}
}

func TestSecondRestoreOutranksTheFirst(t *testing.T) {
	now := date(2027, 1, 1)
	for _, tc := range []struct{ backup, perSecond int64 }{{7, 99_999}, {3e12, 99_999}, {1_798_273_632_933_285, 999_999}} {
		first, _ := FirstRevision(now, tc.backup)
		for _, seconds := range []int64{1, 3600, 40 * 365 * 24 * 3600} {
			second, _ := FirstRevision(now.Add(time.Duration(seconds)*time.Second), tc.backup)
			if used := first + seconds*tc.perSecond; first <= tc.backup || second <= used {
				t.Errorf("%+v: the first restore used %d to %d; %d s later, the second starts at %d", tc, first, used, seconds, second)
			}
		}
	}
}
