package store

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// giveUpAfter is the longest time without progress. It exceeds the 90-second grace period of a restarted NFS server.
	giveUpAfter = 2 * time.Minute
	// maxBlocked bounds the threads that a hung file system can hold.
	maxBlocked = 32
)

var errTimeout = errors.New("no progress for two minutes")

// blocking runs calls that cannot be cancelled. It is a semaphore with one element for each call in flight.
type blocking chan struct{}

// run abandons call if it hangs or ctx ends. After an error, the caller must not touch what call uses.
func (b blocking) run(ctx context.Context, call func() error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, giveUpAfter, errTimeout)
	defer cancel()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	select {
	case b <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	done := make(chan error, 1)
	go func() {
		done <- call()
		<-b
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// access is run for a file system call.
func (b blocking) access(ctx context.Context, path string, call func() error) error {
	err := b.run(ctx, call)
	if errors.Is(err, errTimeout) || errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("access %s: %w; check whether its file system hangs", path, err)
	}
	return err
}

// watch returns a context that ends with errTimeout unless progress is called regularly.
func watch(ctx context.Context) (_ context.Context, progress, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(giveUpAfter, func() { cancel(errTimeout) })
	return ctx, func() { timer.Reset(giveUpAfter) }, func() {
		timer.Stop()
		cancel(nil)
	}
}
