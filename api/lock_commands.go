package api

import (
	"context"
	"errors"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

var (
	_ lockcmd.Store = lockStore{}
	_ lockcmd.Host  = lockStore{}
)

// ApplyLock runs a lock command, with the admission and authentication of a transaction.
func (s lockStore) ApplyLock(ctx context.Context, c *lockcmd.Command) (*lockcmd.Result, error) {
	cost := leaseOverhead * len(c.GetGrants())
	for _, op := range c.GetOps() {
		if !op.GetDelete() {
			cost += keyOverhead + len(op.GetKey()) + len(op.GetValue())
		}
	}
	// Tenant quotas apply only to new queue entries; see rewritesEntry.
	reviewed := c.GetModRevision() == 0 && s.kv.admit.tenants.Covers(c.GetKey()) && !isBeyondQuota(ctx)
	if err := s.kv.admit.reserveUnless(ctx, reviewed, cost); err != nil {
		return nil, err
	}
	return checked(ctx, s.kv.gate, needUser, func(ctx context.Context) (*lockcmd.Result, error) {
		if err := s.kv.mayWrite(ctx, c, cost > 0); err != nil {
			return nil, err
		}
		if !reviewed {
			return s.commands.ApplyLock(ctx, c)
		}
		p, err := s.kv.review(ctx, c.Txn(), leaseOverhead*len(c.GetGrants()))
		if err != nil {
			return nil, err
		}
		result, err := s.commands.ApplyLock(ctx, c)
		if err == nil && result.Status == lockcmd.Applied {
			p.done(thenPath, nil)
		} else {
			p.done(elsePath, err)
		}
		return result, err
	})
}

// LeaseNear returns a lease ID on the shard of key.
func (s lockStore) LeaseNear(key []byte) int64 { return s.commands.LeaseNear(key) }

// RangeEntries reads the keys of locks.
func (s lockStore) RangeEntries(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.kv.rangeBy(ctx, r, s.commands.RangeEntries)
}

// RangeQueue reads a lock's queue.
func (s lockStore) RangeQueue(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.kv.rangeBy(ctx, r, s.commands.RangeQueue)
}

// RangeQueueInShard reads a lock's queue from its shard alone.
func (s lockStore) RangeQueueInShard(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.kv.rangeBy(ctx, r, s.commands.RangeQueueInShard)
}

// PeekQueue reads a lock's queue as this node knows it.
func (s lockStore) PeekQueue(ctx context.Context, r *pb.RangeRequest, least int64) (*pb.RangeResponse, error) {
	return peekQueue(ctx, s.kv.store, r, least)
}

// PeekQueue passes on the optional method of the wrapped Store.
func (m measuredStore) PeekQueue(ctx context.Context, r *pb.RangeRequest, least int64) (*pb.RangeResponse, error) {
	return peekQueue(ctx, m.Store, r, least)
}

func peekQueue(ctx context.Context, store Store, r *pb.RangeRequest, least int64) (*pb.RangeResponse, error) {
	if p, ok := store.(lockcmd.Peeker); ok {
		return p.PeekQueue(ctx, r, least)
	}
	return store.Peek(ctx, r, least)
}

// RangeLocal reads the local replica.
func (s lockStore) RangeLocal(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.commands.RangeLocal(ctx, r)
}

// AsServer returns a context that passes authentication and the quota.
func (lockStore) AsServer(ctx context.Context) context.Context {
	return beyondQuota(auth.With(ctx, auth.Server))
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
