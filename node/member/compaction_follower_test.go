package member

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
)

func TestPhysicalCompactionOfADeadShardDelaysNoLaterCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var physicallyCompacted []int64
		rev, changed := int64(0), make(chan struct{})
		s := &compactionFollower{
			compacted: func() (int64, <-chan struct{}) {
				mu.Lock()
				defer mu.Unlock()
				return rev, changed
			},
			adopt: func(ctx context.Context, rev int64) error {
				mu.Lock()
				physicallyCompacted = append(physicallyCompacted, rev)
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
		if want := []int64{5, 9}; !slices.Equal(physicallyCompacted, want) {
			t.Errorf("swept to %v, want %v", physicallyCompacted, want)
		}
	})
}
