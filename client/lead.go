package client

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/latchkey-db/latchkey/fence"
)

// Lead runs work whenever this process is the only leader of an election. It campaigns with value on a
// session of its own, and shares the election with concurrency.Election.
//
// The context of work is cancelled before the lease can expire, or if the leader's key is deleted. Lead
// then waits for work to return, discards its result and campaigns again. It retries while the cluster is
// unavailable, and after a failed login if the credentials have worked before.
//
// Lead resigns and returns in these cases:
//   - work returns while it leads. Lead returns its result.
//   - ctx ends. Lead cancels work and remains the leader until work returns. It returns the error of work,
//     or else the cause of ctx.
//   - The client is closed. Lead cancels work and remains the leader until work returns, for at most one TTL.
//   - A request fails permanently, for example without a permission.
func (c *Client) Lead(ctx context.Context, election, value string, ttl time.Duration, work func(context.Context, fence.Token) error) error {
	return c.lead(ctx, election, value, ttl, func(g *Grant) error {
		leading, cancel := g.joined(ctx)
		defer cancel()
		return work(leading, g.Token())
	})
}

func (c *Client) lead(ctx context.Context, election, value string, ttl time.Duration, work func(*Grant) error) error {
	if election == "" {
		return errEmptyName
	}
	for {
		s, err := c.openFor(ctx, ttl, election, true)
		if c.retryLogin(ctx, err) {
			continue
		}
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		if again, err := s.term(ctx, election, value, work); !again {
			return err
		}
		if err := sleep(ctx, retryPause); err != nil {
			return err
		}
	}
}

// term campaigns once, runs work and closes the session. It reports whether to campaign again.
func (s *Session) term(ctx context.Context, election, value string, work func(*Grant) error) (again bool, _ error) {
	defer func() { _ = s.Close(ctx) }() // after an error, the lease expires
	g, err := s.Campaign(ctx, election, value)
	if err == nil {
		err = s.runWork(g, work)
		if g.Lost() == nil {
			return false, cmp.Or(err, context.Cause(ctx))
		}
		err = g.Lost()
	}
	return leaseEnded(err) || errors.Is(err, ErrTaken) || s.c.retryLogin(ctx, err), err
}

// joined returns a context that ends with the grant or with ctx, and has the values and deadline of ctx.
func (g *Grant) joined(ctx context.Context) (context.Context, context.CancelFunc) {
	// It derives from the grant, so that Err reports an expiry immediately after a pause of the process.
	both, cancel := bounded(g.Context(), ctx)
	return joinedContext{held{Context: both, life: g.s.life}, ctx}, cancel
}

type joinedContext struct {
	held

	caller context.Context //nolint:containedctx // it is part of a context
}

// Deadline returns the caller's deadline.
func (j joinedContext) Deadline() (time.Time, bool) { return j.caller.Deadline() }

// Value returns the caller's values. The embedded context comes first, because context.Cause uses Value.
func (j joinedContext) Value(key any) any {
	if v := j.held.Value(key); v != nil {
		return v
	}
	return j.caller.Value(key)
}
