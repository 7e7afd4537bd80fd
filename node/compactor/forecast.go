package compactor

import (
	"math"
	"sync"
	"time"
)

// The write rate is the higher of those over two windows, in samples. The short window reacts before the full lock
// rate fills the default quota, and the long one covers periodic bursts.
const (
	shortRateWindow = int(time.Minute / quotaInterval)
	longRateWindow  = 15 * shortRateWindow
	// A window's rate is that of the slowest of its rateParts, so a single jump, such as a replica's catch-up, does not count.
	rateParts = 3
)

// storeSample is the store at one time. The sizes are those of Router.Sizes.
type storeSample struct {
	at                          time.Time
	retained, current, revision int64
}

// storeGrowth is the change of the store over some time.
type storeGrowth struct{ seconds, bytes, revisions float64 }

// retentionForecast projects the size at which a retention lets the store peak. Without a retention, it projects 0.
type retentionForecast struct {
	// period and revisions are as in RetentionConfig.
	period    time.Duration
	revisions int64

	mu      sync.Mutex
	started time.Time
	last    storeSample
	// steps has the changes between the recent samples, oldest first.
	steps []storeGrowth
}

func (f *retentionForecast) enabled() bool { return f.period > 0 || f.revisions > 0 }

func (f *retentionForecast) observe(s storeSample) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.started.IsZero():
		f.started = s.at
	case s.at.Sub(f.last.at) < quotaInterval:
		return
	case s.retained-s.current >= f.last.retained-f.last.current: // otherwise, a compaction hides the writes
		step := storeGrowth{s.at.Sub(f.last.at).Seconds(), float64(s.retained - f.last.retained), float64(s.revision - f.last.revision)}
		f.steps = append(lastSteps(f.steps, longRateWindow-1), step)
	}
	f.last = s
}

func lastSteps(steps []storeGrowth, n int) []storeGrowth { return steps[max(len(steps)-n, 0):] }

// peak returns the projected size in bytes.
func (f *retentionForecast) peak() float64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return max(float64(f.last.retained), f.peakOverLocked(lastSteps(f.steps, shortRateWindow)), f.peakOverLocked(f.steps))
}

func (f *retentionForecast) peakOverLocked(window []storeGrowth) float64 {
	if len(window) < rateParts {
		return 0
	}
	lowest := math.Inf(1)
	for i := range rateParts {
		var sum storeGrowth
		for _, s := range window[i*len(window)/rateParts : (i+1)*len(window)/rateParts] {
			sum = storeGrowth{sum.seconds + s.seconds, sum.bytes + s.bytes, sum.revisions + s.revisions}
		}
		lowest = min(lowest, f.peakAtLocked(sum))
	}
	return lowest
}

// peakAtLocked assumes that the growth g continues. History peaks at the retention plus one compaction interval.
func (f *retentionForecast) peakAtLocked(g storeGrowth) float64 {
	rate, current := g.bytes/g.seconds, float64(f.last.current)
	if f.revisions > 0 {
		if g.revisions <= 0 {
			return 0
		}
		return current + g.bytes/g.revisions*float64(f.revisions) + rate*revisionCompactionInterval.Seconds()
	}
	// After a start, the existing history stays for a whole period.
	untilFirst := max(f.period-f.last.at.Sub(f.started), 0)
	return max(current+rate*(f.period.Seconds()+min(f.period, longestCompactionInterval).Seconds()), float64(f.last.retained)+rate*untilFirst.Seconds())
}
