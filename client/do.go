package client

import (
	"cmp"
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-db/latchkey/fence"
)

// Do acquires a lock as Acquire does, runs work once, and releases the lock, even after a panic. The context of work
// ends with ctx or with the grant, or when the client is closed. A closed client keeps the lock until work returns.
//
// Do returns the error of work. If the grant ended before work returned, the error also matches that of Grant.Lost.
// Otherwise it matches ErrClosed if the client was closed meanwhile. If work has failed to acquire another lock, the
// error is a *NestedError.
func (c *Client) Do(ctx context.Context, name string, work func(context.Context, fence.Token) error, opts ...Option) error {
	g, err := c.Acquire(ctx, name, opts...)
	if err != nil {
		return err
	}
	return g.do(ctx, work)
}

// TryDo is like Do, but returns ErrNotAcquired instead of waiting in the queue.
func (c *Client) TryDo(ctx context.Context, name string, work func(context.Context, fence.Token) error, opts ...Option) error {
	g, err := c.TryAcquire(ctx, name, opts...)
	if err != nil {
		return err
	}
	return g.do(ctx, work)
}

func (g *Grant) do(ctx context.Context, work func(context.Context, fence.Token) error) error {
	err, interrupted := g.run(ctx, func(b *block) error { return work(b.joinedContext, g.Token()) })
	if interrupted != nil && !errors.Is(err, interrupted) {
		return errors.Join(failed(g.name, interrupted), err)
	}
	return err
}

// Acquire is like Session.Acquire on a new session that ends with the grant. If that session expires during the wait,
// Acquire queues again with another. While the cluster is unavailable, it retries until ctx ends.
//
// If the deadline of ctx passes while the lock is busy, Acquire returns the cause of ctx. If the cluster has not
// confirmed that the caller is queued, the error also matches ErrUnavailable.
func (c *Client) Acquire(ctx context.Context, name string, opts ...Option) (*Grant, error) {
	g, err := c.acquire(ctx, name, true, opts)
	return g, failed(name, err)
}

// TryAcquire is like Acquire, but returns ErrNotAcquired instead of waiting in the queue.
func (c *Client) TryAcquire(ctx context.Context, name string, opts ...Option) (*Grant, error) {
	g, err := c.acquire(ctx, name, false, opts)
	return g, failed(name, err)
}

func (c *Client) acquire(ctx context.Context, name string, wait bool, opts []Option) (*Grant, error) {
	o, err := newOptions(opts)
	if err != nil {
		return nil, err
	}
	if name == "" {
		return nil, errEmptyName
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	for {
		s, err := c.openFor(ctx, cmp.Or(o.ttl, c.ttl), name, wait)
		if err != nil {
			return nil, unavailableIfTimeout(ctx, cmp.Or(context.Cause(ctx), err))
		}
		s.single = true
		g, err := s.acquireOrExplain(ctx, name, wait, opts)
		if err == nil {
			return g, nil
		}
		s.discard()
		if !leaseEnded(err) {
			return nil, err
		}
		if err := sleep(ctx, retryPause); err != nil {
			return nil, unavailableIfTimeout(ctx, err)
		}
	}
}

// leaseEnded reports whether a call that failed with err may succeed on a new session.
func leaseEnded(err error) bool {
	return errors.Is(err, ErrExpired) || errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseNotFound)
}
