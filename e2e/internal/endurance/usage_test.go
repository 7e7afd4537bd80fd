package endurance

import (
	"slices"
	"testing"
)

func TestOnlySteadyGrowthCounts(t *testing.T) {
	var usages []usage
	for i := range minRounds {
		warmUp, leak := float64(100*min(i, 3)), float64(100+20*i)
		usages = append(usages, usage{warmUp, 50, leak, 100})
	}
	usages[minRounds-1][1] = 500 // an outlier
	if got := growing(usages); !slices.Equal(got, []string{"from 180 to 240 goroutines"}) {
		t.Errorf("got %q", got)
	}
}

func TestADipIsNotGrowth(t *testing.T) {
	var level, leaking []usage
	// The disk use of a two-hour run, in MiB. The medians of its thirds are 50, 32 and 43.
	for i, disk := range []float64{50, 56, 38, 55, 49, 32, 48, 27, 31, 44, 37, 60, 42, 43, 47, 47, 35} {
		level, leaking = append(level, usage{3: disk}), append(leaking, usage{3: disk + float64(3*i)})
	}
	if got := growing(level); len(got) != 0 {
		t.Errorf("without a leak: got %q", got)
	}
	if got := growing(leaking); !slices.Equal(got, []string{"from 59 to 83 MiB on disk"}) {
		t.Errorf("with a leak: got %q", got)
	}
}

func TestAnEarlyPeakDoesNotHideALeak(t *testing.T) {
	var usages []usage
	for _, v := range []float64{200, 200, 90, 100, 115, 130, 145, 160, 175} {
		usages = append(usages, usage{v, v, v})
	}
	want := []string{"from 115 to 160 MiB resident", "from 115 to 160 descriptors", "from 115 to 160 goroutines"}
	if got := growing(usages); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}
