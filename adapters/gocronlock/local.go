package gocronlock

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/client"
)

// localUses counts a client's own reasons for a lock to be busy: acquires in flight, grants and minimum holds. It is
// global because each job may have its own Locker.
var localUses = useCounts{counts: make(map[localLock]int)}

type localLock struct {
	client *client.Client
	name   string
}

type useCounts struct {
	mu sync.Mutex
	// counts has no zero values. Protected by mu.
	counts map[localLock]int
}

// add returns the new count.
func (u *useCounts) add(l localLock, delta int) int {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.counts[l] += delta
	if u.counts[l] == 0 {
		delete(u.counts, l)
	}
	return u.counts[l]
}

// tryAcquire is like client.TryAcquire, but returns ErrOverlap if the same client keeps the lock busy.
func tryAcquire(ctx context.Context, c *client.Client, name string, minimum time.Duration, options ...client.Option) (*client.Grant, error) {
	l := localLock{c, name}
	localUses.add(l, 1)
	g, err := c.TryAcquire(ctx, name, append([]client.Option{client.HoldAtLeast(minimum)}, options...)...)
	if err != nil {
		if others := localUses.add(l, -1); others > 0 && errors.Is(err, client.ErrNotAcquired) {
			return nil, ErrOverlap
		}
		return nil, err
	}
	minimumEnd := time.Now().Add(minimum + min(minimum/10, time.Second)) // the server ends it a little late
	context.AfterFunc(g.Context(), func() {
		time.AfterFunc(time.Until(minimumEnd), func() { localUses.add(l, -1) })
	})
	return g, nil
}
