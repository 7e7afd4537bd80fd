package main

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestTrimAfterLoads(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		live uint64
		// allocated has the bytes of each interval, and want the intervals that end with a trim.
		allocated []uint64
		want      []int
	}{
		"idle":                   {10 * mib, []uint64{mib, mib, mib}, nil},
		"busy":                   {10 * mib, []uint64{50 * mib, 50 * mib, 3 * mib}, nil},
		"once after each load":   {10 * mib, []uint64{50 * mib, 0, 0, 50 * mib, mib, 0}, []int{1, 4}},
		"little of a large heap": {1000 * mib, []uint64{400 * mib, 0, 400 * mib, 0}, []int{3}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(len(c.allocated))*trimInterval+time.Second)
				defer cancel()
				start, interval := time.Now(), 0
				read := func() heapReading {
					heap := heapReading{live: c.live, allocated: 500 * mib}
					interval = int(time.Since(start) / trimInterval)
					for _, bytes := range c.allocated[:interval] {
						heap.allocated += bytes
					}
					return heap
				}
				var got []int
				trimAfterLoads(ctx, read, func() { got = append(got, interval-1) })
				if !slices.Equal(got, c.want) {
					t.Errorf("trimmed after the intervals %v, want %v", got, c.want)
				}
			})
		})
	}
}
