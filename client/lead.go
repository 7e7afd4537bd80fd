package client

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// Lead runs work whenever this process is the only leader of an election. It campaigns with value on a
// session of its own, and shares the election with concurrency.Election. An empty value stands for "HOST:PID".
//
// The context of work is cancelled before the lease can expire, or if the leader's key is deleted. Lead
// then waits for work to return, discards its result and campaigns again. It retries while the cluster is
// unavailable, and after a failed login if the credentials have worked before.
//
// Lead resigns and returns in these cases:
//   - work returns while it leads. Lead returns its result.
//   - ctx ends. Lead cancels work and remains the leader until work returns. It returns the error of work,
//     or else the cause of ctx.
//   - The client is closed. Lead cancels work and remains the leader until work returns. It returns ErrClosed.
//   - A request fails permanently, for example without a permission.
func (c *Client) Lead(ctx context.Context, election, value string, ttl time.Duration, work func(context.Context, fence.Token) error) error {
	return c.lead(ctx, election, value, ttl, func(g *Grant) (err, interrupted error) {
		return g.run(ctx, func(b *block) error { return work(b.joinedContext, g.Token()) })
	})
}

// lead calls serve for each term. serve resigns, and has the results of Grant.run.
func (c *Client) lead(ctx context.Context, election, value string, ttl time.Duration, serve func(*Grant) (err, interrupted error)) error {
	if election == "" {
		return errEmptyName
	}
	value = cmp.Or(value, holderName()) // the server takes a candidate without a value for the waiter of a lock
	for {
		s, err := c.openFor(ctx, ttl, election, true)
		if c.retryLogin(ctx, err) || c.retryConflict(ctx, election, err) {
			continue
		}
		if err != nil {
			return cmp.Or(context.Cause(ctx), failed(election, err))
		}
		s.single = true
		g, interrupted := s.campaign(ctx, election, value)
		if interrupted != nil {
			_ = s.Close(ctx) // after an error, the lease expires
		} else {
			err, interrupted = serve(g)
			if interrupted == nil {
				return cmp.Or(err, context.Cause(ctx))
			}
		}
		if !leaseEnded(interrupted) && !errors.Is(interrupted, ErrTaken) && !c.retryLogin(ctx, interrupted) && !c.retryConflict(ctx, election, interrupted) {
			return failed(election, interrupted)
		}
		if err := sleep(ctx, retryPause); err != nil {
			return err
		}
	}
}

// conflictPause is the time between two campaigns while the endpoints belong to different clusters.
const conflictPause = 5 * time.Second

// retryConflict logs err, pauses and returns true if the endpoints belong to different clusters. A restore can cause that for a while.
func (c *Client) retryConflict(ctx context.Context, election string, err error) bool {
	if !errors.Is(err, ErrDifferentClusters) {
		return false
	}
	c.etcd.GetLogger().Sugar().Errorw("the candidate cannot campaign", "election", election, "error", err)
	ctx, cancel := c.within(ctx)
	defer cancel()
	_ = sleep(ctx, hedge.Jitter(conflictPause)) // the next attempt reports an ended context
	return true
}
