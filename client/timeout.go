package client

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// confirmWindow is how long before its deadline a waiter checks that it is queued. It allows for a failover.
const confirmWindow = 3 * time.Second

// acquireOrExplain is like acquire, but a timeout matches ErrUnavailable unless a busy lock has caused it.
//
// A waiter gets no response in either case. So it reads its queue entry shortly before the deadline, which needs a
// quorum of the lock's shard.
func (s *Session) acquireOrExplain(ctx context.Context, name string, wait bool, opts []Option) (*Grant, error) {
	var queued atomic.Bool
	if deadline, ok := ctx.Deadline(); ok && wait {
		waiting, cancel := context.WithCancel(ctx)
		defer cancel()
		left := time.Until(deadline)
		window := min(left/2, confirmWindow)
		confirm := time.AfterFunc(left-window, func() { queued.Store(s.awaitEntry(waiting, name, window/4)) })
		defer confirm.Stop()
	}
	g, err := s.acquire(ctx, name, wait, opts)
	if err != nil && !queued.Load() {
		return nil, unavailableIfTimeout(ctx, err)
	}
	return g, err
}

// awaitEntry reports whether it finds the session's queue entry before ctx ends.
func (s *Session) awaitEntry(ctx context.Context, name string, interval time.Duration) bool {
	for {
		entry, err := s.c.get(ctx, s.entryKey(name))
		if entry != nil {
			return true
		}
		if err != nil || sleep(ctx, interval) != nil {
			return false
		}
	}
}

// unavailableIfTimeout adds ErrUnavailable to an error that the deadline of ctx has caused.
func unavailableIfTimeout(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) && errors.Is(err, context.Cause(ctx)) {
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return err
}
