package api

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/api/lockmetrics"
	"github.com/latchkey-db/latchkey/lock"
)

// measureAcquire records the result of a lock API request.
func (s *locksService) measureAcquire(ctx context.Context, r *latchkeyv1.AcquireRequest, began time.Time, grants []*lock.Grant, err error) {
	outcome := outcomeOf(ctx, err)
	if outcome == lockmetrics.Timeout && r.GetCandidateValue() != nil {
		return // the candidate stays in the queue, and asks again
	}
	if outcome == lockmetrics.Timeout && r.GetBlockTimeMs() == 0 {
		outcome = lockmetrics.Busy
	}
	s.metrics.Acquire(outcome)
	if err == nil {
		s.metrics.Waited(grants[0].Key, began)
		for _, g := range grants {
			s.metrics.Held(g.Lease, g.Key, g.Token)
		}
	}
}

// measureLock records the result of etcd's Lock RPC.
func (s *lockService) measureLock(ctx context.Context, began time.Time, held lock.EntryRef, err error) {
	s.metrics.Acquire(outcomeOf(ctx, err))
	if err == nil {
		s.metrics.Waited(held.Key, began)
		s.metrics.Held(held.Lease, held.Key, held.Token)
	}
}

// outcomeOf classifies the error of an acquire that ran with ctx.
func outcomeOf(ctx context.Context, err error) lockmetrics.Outcome {
	if err == nil {
		return lockmetrics.Granted
	}
	var late *lock.NotGrantedError
	var deadlock *lock.DeadlockError
	switch {
	case errors.As(err, &late):
		return lockmetrics.Timeout
	case errors.As(err, &deadlock):
		return lockmetrics.Deadlock
	case ctx.Err() != nil:
		return lockmetrics.Canceled
	case errors.Is(err, lock.ErrLost):
		return lockmetrics.Lost
	}
	// ResourceExhausted counts as Failed, not Rejected: a full store or an overloaded node is not the request's fault.
	switch status.Code(apierr.LockStatus(err)) {
	case codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.Unauthenticated, codes.FailedPrecondition, codes.Unimplemented:
		return lockmetrics.Rejected
	default:
		return lockmetrics.Failed
	}
}
