package router

import (
	"context"
	"errors"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/provider"
	"github.com/latchkey-db/latchkey/shard"
)

// The gateway's side of renewals under load. See docs/design/renewals.md.

// errUnconfirmed is returned if a provider cannot confirm a scoped barrier. The ordinary barrier then decides.
var errUnconfirmed = errors.New("the provider did not confirm the scoped barrier")

// confirmScope passes a read barrier that need only cover the commands in scope. A nil scope covers the whole shard.
func (r *Router) confirmScope(ctx context.Context, d dataShard, scope *shard.Scope) error {
	if scope == nil {
		return r.confirm(ctx, d)
	}
	return shard.Hedge(ctx,
		func(ctx context.Context) error { return r.confirm(ctx, d) },
		func(ctx context.Context) error { return d.scopedBarrier(ctx, scope) })
}

// commitBound asks d's leader for a log index that is at least as high as every replica's applied index at the time of the call.
func commitBound(ctx context.Context, d dataShard) (index uint64, err error) {
	err = d.call(ctx, func(ctx context.Context, l leader.Leader) error {
		index, err = l.CommitBound(ctx)
		return err
	})
	return index, err
}

func (s *localShard) scopedBarrier(ctx context.Context, scope *shard.Scope) error {
	bound, err := s.shared.bound.Get(ctx, struct{}{})
	if err != nil {
		return err
	}
	return s.AwaitScope(ctx, bound, scope)
}

func (s *remoteShard) scopedBarrier(ctx context.Context, scope *shard.Scope) error {
	a, err := s.query(ctx, false, &provider.Query{Scope: encodeScope(scope), Query: &provider.Query_ScopedBarrier{ScopedBarrier: true}})
	if err == nil && !a.GetConfirmed() {
		return errUnconfirmed
	}
	return err
}

// scopedBarrier passes a scoped read barrier for a gateway. If the lease has unapplied registrations, a follower reports
// the barrier as unconfirmed, because the gateway's next query may go to a provider that does not know them. The leader
// can confirm regardless: a registration that it has not applied cannot have been acknowledged.
func (h servingReplica) scopedBarrier(ctx context.Context, scope *shard.Scope) (*provider.Answer, error) {
	if scope == nil {
		return nil, errBadQuery
	}
	term := h.d.Serving()
	if err := h.d.scopedBarrier(ctx, scope); err != nil {
		return nil, err
	}
	return &provider.Answer{Confirmed: term != 0 && h.d.Voted().Term == term || len(h.d.PendingRegistrations(scope.Lease)) == 0}, nil
}

// KeepalivePending reports whether this node has read a keepalive for a lease and not yet served it.
func (r *Router) KeepalivePending(id int64) bool { return r.budgets.Keepalives.Pending(id) }

// encodeScope returns a scope for a query, or nil.
func encodeScope(s *shard.Scope) *provider.Scope {
	if s == nil {
		return nil
	}
	return &provider.Scope{Lease: s.Lease, Key: s.Key, Restricted: s.Restricted, Writable: keys.AppendSet(nil, s.Writable)}
}

// decodeScope returns a query's scope. Without a valid one, barriers cover the whole shard.
func decodeScope(s *provider.Scope) *shard.Scope {
	if s == nil {
		return nil
	}
	writable, _, err := keys.CutSet(s.GetWritable())
	if err != nil {
		return nil
	}
	return &shard.Scope{Lease: s.GetLease(), Key: s.GetKey(), Restricted: s.GetRestricted(), Writable: writable}
}
