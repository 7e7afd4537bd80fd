package member

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
)

func TestSweepOfADeadShardDelaysNoLaterCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var swept []int64
		rev, changed := int64(0), make(chan struct{})
		s := &sweeping{
			compacted: func() (int64, <-chan struct{}) {
				mu.Lock()
				defer mu.Unlock()
				return rev, changed
			},
			sweep: func(ctx context.Context, rev int64) error {
				mu.Lock()
				swept = append(swept, rev)
				mu.Unlock()
				<-ctx.Done()
				return ctx.Err()
			},
			log: slog.New(slog.DiscardHandler),
		}
		go s.run(t.Context())
		for _, next := range []int64{5, 5, 9} {
			mu.Lock()
			close(changed)
			rev, changed = next, make(chan struct{})
			mu.Unlock()
			synctest.Wait()
		}
		if want := []int64{5, 9}; !slices.Equal(swept, want) {
			t.Errorf("swept to %v, want %v", swept, want)
		}
	})
}
