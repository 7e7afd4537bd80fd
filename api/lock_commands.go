package api

import (
	"context"
	"errors"
	"net/http"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

// ApplyLock runs a lock command, with the admission and authentication of a transaction.
func (s lockStore) ApplyLock(ctx context.Context, c *lockcmd.Command, quota contract.Quota) (*lockcmd.Result, error) {
	cost, reviewed := s.kv.admit.costLock(c, quota)
	if err := s.kv.admit.reserveUnless(ctx, reviewed, cost); err != nil {
		return nil, err
	}
	return checked(ctx, s.kv.gate, needUser, func(ctx context.Context) (*lockcmd.Result, error) {
		if err := s.kv.mayWrite(ctx, c, cost > 0); err != nil {
			return nil, err
		}
		if !reviewed {
			return s.kv.store.ApplyLock(ctx, c)
		}
		p, err := s.kv.review(ctx, c.Txn(), leaseOverhead*len(c.GetGrants()))
		if err != nil {
			return nil, err
		}
		result, err := s.kv.store.ApplyLock(ctx, c)
		if err == nil && result.Status == lockcmd.Applied {
			p.done(thenPath, nil)
		} else {
			p.done(elsePath, err)
		}
		return result, err
	})
}

// costLock returns what a lock command adds to the store, and whether a tenant quota has to review it.
func (a *admission) costLock(c *lockcmd.Command, quota contract.Quota) (cost int, reviewed bool) {
	cost = leaseOverhead * len(c.GetGrants())
	for _, op := range c.GetOps() {
		if !op.GetDelete() {
			cost += keyOverhead + len(op.GetKey()) + len(op.GetValue())
		}
	}
	// Tenant quotas apply only to new queue entries; see rewritesEntry.
	return charged(cost, quota), c.GetModRevision() == 0 && a.tenants.Covers(c.GetKey()) && quota == contract.WithinQuota
}

// LeaseNear returns a lease ID on the shard of key.
func (s lockStore) LeaseNear(key []byte) int64 { return s.kv.store.LeaseNear(key) }

// AsServer returns a context that passes authentication.
func (lockStore) AsServer(ctx context.Context) context.Context {
	return auth.With(ctx, auth.Server)
}

// Rejected reports whether a status means that the request was refused before it could apply.
func (lockStore) Rejected(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.Unauthenticated,
		codes.ResourceExhausted, codes.FailedPrecondition, codes.Unimplemented:
		return true
	default:
		return false
	}
}

// Overloaded reports whether an error is "too many requests".
func (lockStore) Overloaded(err error) bool { return errors.Is(toStatus(err), errTooManyRequests) }

// Transient reports whether an error is a timeout, an overload or an expired login.
func (lockStore) Transient(err error) bool {
	err = toStatus(err)
	return timedOut(err) || errors.Is(err, errTooManyRequests) || httpCode(err) == http.StatusUnauthorized
}

// Stopping reports whether the server's shutdown has ended a call.
func (lockStore) Stopping(ctx context.Context) bool { return errors.Is(context.Cause(ctx), errStopped) }

// MinTTL returns the shortest TTL of a lease in seconds.
func (s lockStore) MinTTL() int64 { return s.lease.rules.minLeaseTTL }
