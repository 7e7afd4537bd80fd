package client

import (
	"cmp"
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/fence"
)

// Do acquires a lock as Acquire does, runs work once, and releases the lock, even after a panic. The context of work
// ends with ctx or with the grant, or when the client is closed. A closed client keeps the lock until work returns.
//
// Do returns the error of work. If the grant ended before work returned, the error also matches that of Grant.Lost.
// Otherwise it matches ErrClosed if the client was closed meanwhile, or ErrTaken if the release has found a force-release.
// If work has failed to acquire another lock, the error is a *NestedError.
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

// Acquire is like Session.Acquire on a session that has no other lock, and that the client manages. If that session expires during the wait,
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
	// A late copy of an acquire with a minimum could block the lock for longer than a TTL, unless its session is closed.
	for reuse := o.hold.least == 0; ; {
		s, err := c.sessionFor(ctx, cmp.Or(o.ttl, c.ttl), name, wait, reuse)
		if err != nil {
			return nil, unavailableIfTimeout(ctx, cmp.Or(context.Cause(ctx), err))
		}
		g, err := s.acquireOrExplain(ctx, name, wait, opts)
		if err == nil {
			return g, nil
		}
		if errors.Is(err, ErrNotAcquired) {
			s.retire(ctx, nil)
			return nil, err
		}
		s.discard()
		switch reason := reasonOf(err); {
		case reason == latchkeyv1.ReasonSessionBusy:
			reuse = false
		case reason == latchkeyv1.ReasonSessionNotFound && s.reused: // someone has revoked the idle lease
		case !leaseEnded(err):
			return nil, err
		default:
			if err := sleep(ctx, retryPause); err != nil {
				return nil, unavailableIfTimeout(ctx, err)
			}
		}
	}
}

// sessionFor returns a session for one lock. If reuse is set, it prefers an idle lease, and lets a new one become idle.
func (c *Client) sessionFor(ctx context.Context, ttl time.Duration, name string, wait, reuse bool) (s *Session, err error) {
	var idle sessionLease
	found := reuse && !c.plain.Load()
	if found {
		idle, found = c.idle.take(name, ttl, c.clock())
	}
	if !found {
		s, err = c.openFor(ctx, ttl, name, wait)
	} else if err = c.conns.cluster.Admit(ctx, "", 0); err == nil {
		s, err = c.newSession(idle, c.clock())
	}
	if err != nil {
		return nil, err
	}
	s.single, s.sole = true, reuse && s.kind != nil
	return s, nil
}

// reasonOf returns the reason in the details of a server's error, or "".
func reasonOf(err error) string {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			return info.GetReason()
		}
	}
	return ""
}

// leaseEnded reports whether a call that failed with err may succeed on a new session.
func leaseEnded(err error) bool {
	return errors.Is(err, ErrExpired) || errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseNotFound)
}
