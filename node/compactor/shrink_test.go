package compactor

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestShrinker(t *testing.T) {
	const retry = int(shrinkRetry / shrinkInterval)
	for name, c := range map[string]struct {
		// data has the data's size in MiB at each interval. The last one stays.
		data []int64
		// stored is the size of the tables, and overhead what a defragmentation leaves beyond the data, in MiB.
		stored, overhead int64
		failures         int
		// want has the intervals after which the node defragments.
		want []int
	}{
		"little waste":     {data: []int64{60}, stored: 100},
		"small store":      {data: []int64{0}, stored: 3},
		"idle":             {data: []int64{10}, stored: 100, want: []int{1}},
		"after the sweep":  {data: []int64{100, 40, 20, 10}, stored: 100, want: []int{4}},
		"after the load":   {data: []int64{1, 2, 3, 1, 2}, stored: 100, want: []int{5}},
		"twice":            {data: []int64{40, 40, 30, 30, 10}, stored: 100, want: []int{1, 5}},
		"nothing to free":  {data: []int64{10}, stored: 100, overhead: 90, want: []int{1}},
		"too little space": {data: []int64{10}, stored: 100, failures: 1, want: []int{1, 2 + retry}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 3*shrinkRetry)
				defer cancel()
				began := time.Now()
				now := func() int { return int(time.Since(began) / shrinkInterval) }
				data := func() int64 { return c.data[min(now(), len(c.data)-1)] }
				stored := c.stored
				var got []int
				RunShrinker(ctx, ShrinkConfig{
					Sizes: func() (int64, int64) { return data() << 20, stored << 20 },
					Defragment: func(context.Context) error {
						got = append(got, now())
						if len(got) <= c.failures {
							return errors.New("no space")
						}
						stored = data() + c.overhead
						return nil
					},
					Log: slog.New(slog.DiscardHandler),
				})
				if !slices.Equal(got, c.want) {
					t.Errorf("defragmented after the intervals %v, want %v", got, c.want)
				}
			})
		})
	}
}
