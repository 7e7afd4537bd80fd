package raft

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// The pause between retries grows by an eighth each time, from minRetryPause to maxRetryPause. Short early pauses add
// little latency to a leadership transfer. Long later ones save CPU when calls pile up during an outage.
const minRetryPause, maxRetryPause = 2 * time.Millisecond, 50 * time.Millisecond

// Caller sends requests to a shard's leader, whose interface is L, and retries them. Only the gateway may use it,
// because no other node may retry a client's request. Each attempt proposes a new command.
type Caller[L any] struct {
	// Replica is the local replica. While it leads, requests go to Here, the local implementation of L.
	Replica *Replica
	Here    L
	// Elsewhere returns the remote leader that this node knows, or false. It is nil if there are no other nodes.
	Elsewhere func() (L, bool)
	// Timeout bounds Call and UpTo, which return ErrTimeout when it expires.
	Timeout time.Duration
}

// Leader returns the leader that this node knows, false if there is none.
func (c *Caller[L]) Leader() (l L, ok bool) {
	switch {
	case c.Replica.Serving() != 0:
		return c.Here, true
	case c.Elsewhere != nil:
		return c.Elsewhere()
	}
	return l, false
}

// Again calls fn with the current leader, and retries as Retry does. It waits while there is no leader.
func (c *Caller[L]) Again(ctx context.Context, fn func(context.Context, L) error) error {
	return Retry(ctx, func(ctx context.Context) error { return c.once(ctx, fn) })
}

// Retry calls fn, and retries until ctx ends after ErrNotLeader and ErrNotApplied, which guarantee that nothing applied.
func Retry(ctx context.Context, fn func(context.Context) error) error {
	for pause := minRetryPause; ; pause = min(pause+pause/8, maxRetryPause) {
		err := fn(ctx)
		if !errors.Is(err, ErrNotLeader) && !errors.Is(err, ErrNotApplied) {
			return err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if !timing.Sleep(ctx, pause) {
			return context.Cause(ctx)
		}
	}
}

func (c *Caller[L]) once(ctx context.Context, fn func(context.Context, L) error) error {
	await := c.Replica.AwaitServing
	if c.Elsewhere != nil {
		await = c.Replica.AwaitLeader
	}
	if err := await(ctx); err != nil {
		return err
	}
	l, ok := c.Leader()
	if !ok {
		return ErrNotLeader
	}
	return fn(ctx, l)
}

// Call is like Again, but gives up after Timeout.
func (c *Caller[L]) Call(ctx context.Context, fn func(context.Context, L) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, c.Timeout, ErrTimeout)
	defer cancel()
	return c.Again(ctx, fn)
}

// UpTo is like Call, but also waits until the local replica has applied the index that fn returned.
func (c *Caller[L]) UpTo(ctx context.Context, fn func(context.Context, L) (index uint64, err error)) error {
	ctx, cancel := context.WithTimeoutCause(ctx, c.Timeout, ErrTimeout)
	defer cancel()
	var index uint64
	err := c.Again(ctx, func(ctx context.Context, l L) (err error) {
		index, err = fn(ctx, l)
		return err
	})
	if err != nil {
		return err
	}
	return c.Replica.AwaitApplied(ctx, index)
}
