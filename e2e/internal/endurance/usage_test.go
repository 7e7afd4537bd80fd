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
