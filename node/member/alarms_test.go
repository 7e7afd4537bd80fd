package member

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// A flood of callers makes a few attempts, and no caller waits for more than its own timeout.
func TestBarriersAreShared(t *testing.T) {
	const timeout = 7 * time.Second
	for roundTrip, want := range map[time.Duration]error{time.Millisecond: nil, 2 * timeout: raft.ErrTimeout} {
		synctest.Test(t, func(t *testing.T) {
			var attempts atomic.Int64
			var callers, background sync.WaitGroup
			defer background.Wait()
			b := newSharedBarrier(func(context.Context) error {
				attempts.Add(1)
				<-time.After(roundTrip)
				return nil
			}, func(fn func(context.Context)) error {
				background.Go(func() { fn(t.Context()) })
				return nil
			}, timeout)
			began := time.Now()
			for range 1000 {
				callers.Go(func() {
					if err := b.await(t.Context()); !errors.Is(err, want) {
						t.Errorf("got %v, want %v", err, want)
					}
				})
			}
			callers.Wait()
			if took := time.Since(began); attempts.Load() > 3 || took > timeout {
				t.Errorf("%d attempts in %v", attempts.Load(), took)
			}
		})
	}
}
