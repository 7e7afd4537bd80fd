package router

import (
	"context"
	"errors"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/contract/leader"
	"github.com/latchkey-db/latchkey/internal/peer/holder"
	"github.com/latchkey-db/latchkey/internal/scope"
)

// The gateway's side of renewals under load. See docs/design/renewals.md.

// confirmScope is confirm for the scope of ctx, or for the whole shard if there is none.
func (r *Router) confirmScope(ctx context.Context, d dataShard) error {
	if scope.From(ctx) == nil {
		return r.confirm(ctx, d)
	}
	return scope.Hedge(ctx, func(ctx context.Context) error { return r.confirm(ctx, d) }, d.scopedBarrier)
}

// commitBound asks the leader of a local replica.
func commitBound(ctx context.Context, d dataShard) (index uint64, err error) {
	err = d.call(ctx, func(ctx context.Context, l leader.Leader) error {
		index, err = l.CommitBound(ctx)
		return err
	})
	return index, err
}

func (s *localShard) scopedBarrier(ctx context.Context) error {
	bound, err := s.shared.bound.Get(ctx, struct{}{})
	if err != nil {
		return err
	}
	return s.AwaitScope(ctx, bound, scope.From(ctx))
}

func (s *remoteShard) scopedBarrier(ctx context.Context) error {
	a, err := s.query(ctx, false, &holder.Query{Query: &holder.Query_ScopedBarrier{ScopedBarrier: true}})
	if err == nil && !a.GetConfirmed() {
		return errors.ErrUnsupported // an earlier release takes an unknown query for an empty one
	}
	return err
}

// scopedBarrier is the holder's side of remoteShard.scopedBarrier. The gateway's next query may go to another holder,
// which knows nothing of pending registrations, so those must have been applied. They are acknowledged only by the leader.
func (h held) scopedBarrier(ctx context.Context) (*holder.Answer, error) {
	s := scope.From(ctx)
	if s == nil {
		return nil, errBadQuery
	}
	term := h.d.Serving()
	if err := h.d.scopedBarrier(ctx); err != nil {
		return nil, err
	}
	return &holder.Answer{Confirmed: term != 0 && h.d.Voted().Term == term || len(h.d.PendingHolders(s.Lease)) == 0}, nil
}

// mayRenew checks the caller's permission to write every key of a lease.
func (r *routing) mayRenew(ctx context.Context, a access, home dataShard, id int64) error {
	if a.users.Enabled {
		writable, all := a.users.Writable(a.id)
		scoped := scope.With(ctx, &scope.Scope{Lease: id, Restricted: !all, Writable: writable})
		// A denial may be about a key whose deletion is pending.
		if err := r.everyKey(scoped, a, home, id, a.users.Write); !errors.Is(err, auth.ErrPermissionDenied) {
			return err
		}
	}
	return r.everyKey(ctx, a, home, id, a.users.Write)
}

// KeepalivePending reports whether this node has read a keepalive for a lease and not yet served it.
func (r *Router) KeepalivePending(id int64) bool { return r.budgets.Keepalives.Pending(id) }

// encodeScope returns the scope of ctx for a query, or nil.
func encodeScope(ctx context.Context) *holder.Scope {
	s := scope.From(ctx)
	if s == nil {
		return nil
	}
	return &holder.Scope{Lease: s.Lease, Key: s.Key, Restricted: s.Restricted, Writable: keys.AppendSet(nil, s.Writable)}
}

// withScope adds a query's scope to ctx. Without a valid one, barriers cover the whole shard.
func withScope(ctx context.Context, s *holder.Scope) context.Context {
	if s == nil {
		return ctx
	}
	writable, _, err := keys.CutSet(s.GetWritable())
	if err != nil {
		return ctx
	}
	return scope.With(ctx, &scope.Scope{Lease: s.GetLease(), Key: s.GetKey(), Restricted: s.GetRestricted(), Writable: writable})
}
