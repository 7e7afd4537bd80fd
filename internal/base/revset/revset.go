// Package revset keeps a bounded set of revisions as intervals.
package revset

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// maxIntervals bounds a Set, which then forgets its lowest interval.
const maxIntervals = 256

// Interval is the revisions from First to Last, inclusive.
type Interval struct{ First, Last int64 }

// Append appends an interval to a list, or extends the last one if the two are adjacent.
func Append(list []Interval, next Interval) []Interval {
	if n := len(list); n > 0 && list[n-1].Last+1 == next.First {
		list[n-1].Last = next.Last
		return list
	}
	return append(list, next)
}

// Set is safe for concurrent use. The zero value is empty.
type Set struct {
	mu sync.Mutex
	// intervals are sorted, with a gap between any two.
	intervals []dated
}

// dated is an interval with the time at which its first revision was added.
type dated struct {
	Interval

	since time.Time
}

// Add adds intervals to the set.
func (s *Set) Add(now time.Time, intervals ...Interval) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, in := range intervals {
		merged := dated{in, now}
		from := s.search(in.First - 1)
		to := from
		for ; to < len(s.intervals) && s.intervals[to].First <= in.Last+1; to++ {
			if old := s.intervals[to]; old.First <= merged.First {
				merged.First, merged.since = old.First, old.since
			}
			merged.Last = max(merged.Last, s.intervals[to].Last)
		}
		s.intervals = slices.Replace(s.intervals, from, to, merged)
		if len(s.intervals) > maxIntervals {
			s.intervals = s.intervals[1:]
		}
	}
}

// Reach returns the highest revision such that the set has all revisions above rev up to it. That is rev if the set lacks
// rev+1. If the set has still higher revisions, gapSince is when the lowest of them was added; otherwise it is zero.
func (s *Set) Reach(rev int64) (reach int64, gapSince time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	above := s.intervals[s.search(rev+1):]
	if len(above) > 0 && above[0].First <= rev+1 {
		rev, above = above[0].Last, above[1:]
	}
	if len(above) > 0 {
		gapSince = above[0].since
	}
	return rev, gapSince
}

// search returns the index of the first interval that ends at or above rev.
func (s *Set) search(rev int64) int {
	i, _ := slices.BinarySearchFunc(s.intervals, rev, func(d dated, rev int64) int { return cmp.Compare(d.Last, rev) })
	return i
}
