package router

import (
	"context"
	"errors"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/router/holder"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// Directory is the former name of UserStore.
//
// Deprecated: Use UserStore.
type Directory = UserStore

// Map is the former name of System.
//
// Deprecated: Use System.
type Map = System

// LiveSize returns the logical size of the current keys, without leases.
//
// Deprecated: Use Sizes.
func (r *Router) LiveSize() (size int64) {
	for _, d := range r.routes().local {
		v := d.View()
		size += v.LiveSize()
		v.Close()
	}
	return size
}

// Leader has the calls of a data shard's leader. The methods are those of shard.Data.
type Leader interface {
	leader.Core
	Renew(ctx context.Context, id int64) (ttl int64, err error)
	RenewAhead(ctx context.Context, id int64) (shard.Ahead, error)
	TimeToLive(ctx context.Context, id int64, keys bool) (shard.LeaseLife, bool, error)
}

// LeaseReleaser is an optional extension of Leader. The method is that of shard.Data.
type LeaseReleaser interface {
	ReleaseLeases(ctx context.Context, refs []lease.Ref) (released []lease.Ref, err error)
}

// Leaders finds the leaders on other nodes. It is used only if Config.PeerLeaders is nil.
type Leaders interface {
	Leader(shardID uint64) Leader
	At(shardID uint64) (node uint64)
	Open(ctx context.Context, id commit.ID) bool
	Promise(ctx context.Context, node uint64, rev int64, shards []uint64) (indexes map[uint64]uint64, err error)
}

// Holders gives access to replicas on other nodes. It is used only if Config.PeerHolders is nil.
type Holders interface {
	Holder(to holder.Target, shardID uint64, note func(*holder.Status)) Holder
}

// Holder is a replica on another node. It takes the calls of a Leader, and queries.
type Holder interface {
	Leader
	querier
}

type querier interface {
	Query(ctx context.Context, q *holder.Query) (*holder.Answer, error)
}

func adaptLeaders(l Leaders) leader.Leaders {
	if l == nil {
		return nil
	}
	return adaptedLeaders{l}
}

type adaptedLeaders struct{ Leaders }

// Leader adapts the leader, if there is one.
func (a adaptedLeaders) Leader(shardID uint64) leader.Leader {
	if l := a.Leaders.Leader(shardID); l != nil {
		return adaptLeader(l)
	}
	return nil
}

func adaptHolders(h Holders) leader.Holders {
	if h == nil {
		return nil
	}
	return adaptedHolders{h}
}

type adaptedHolders struct{ holders Holders }

// Holder adapts the holder.
func (a adaptedHolders) Holder(to holder.Target, shardID uint64, note func(*holder.Status)) leader.Holder {
	h := a.holders.Holder(to, shardID, note)
	return struct {
		leader.Leader
		querier
	}{adaptLeader(h), h}
}

// adaptLeader adapts a Leader to the internal leader.Leader interface. It always calls l.Renew, even if l has RenewAt: l
// may be a wrapper that overrides Renew and only inherits RenewAt from an embedded shard.Data.
func adaptLeader(l Leader) leader.Leader {
	return adaptedLeader{l, contract.Optional[LeaseReleaser](l, fallbacks{}), contract.Optional[commitBounder](l, fallbacks{}), leader.Unbatched{}}
}

type commitBounder interface {
	CommitBound(ctx context.Context) (index uint64, err error)
}

// adaptedLeader implements leader.Leader on a Leader, whose methods take the auth epoch in the context.
type adaptedLeader struct {
	Leader
	LeaseReleaser
	commitBounder
	leader.Unbatched
}

// RenewAt calls Renew with the auth epoch in the context.
func (l adaptedLeader) RenewAt(ctx context.Context, epoch contract.AuthEpoch, id int64) (int64, error) {
	return l.Renew(contract.Carry(ctx, epoch), id)
}

// RenewAheadAt calls RenewAhead with the auth epoch in the context.
func (l adaptedLeader) RenewAheadAt(ctx context.Context, epoch contract.AuthEpoch, id int64) (shard.Ahead, error) {
	return l.RenewAhead(contract.Carry(ctx, epoch), id)
}

// TimeToLiveAt calls TimeToLive with the auth epoch in the context.
func (l adaptedLeader) TimeToLiveAt(ctx context.Context, epoch contract.AuthEpoch, id int64, keys bool) (shard.LeaseLife, bool, error) {
	return l.TimeToLive(contract.Carry(ctx, epoch), id, keys)
}

// AtLeader is CallLeader for a function that takes a Leader.
func (h *Holding) AtLeader(ctx context.Context, shardID uint64, fn func(context.Context, Leader) error) (holder.Status, error) {
	return h.CallLeader(ctx, shardID, func(ctx context.Context, l leader.Leader) error { return fn(ctx, releasedLeader{l}) })
}

// releasedLeader adapts the internal leader.Leader to the exported Leader interface.
type releasedLeader struct{ leader.Leader }

// Renew calls RenewAt with the auth epoch in ctx.
func (l releasedLeader) Renew(ctx context.Context, id int64) (int64, error) {
	return l.RenewAt(ctx, contract.Carried(ctx, contract.AnyEpoch), id)
}

// RenewAhead calls RenewAheadAt with the auth epoch in ctx.
func (l releasedLeader) RenewAhead(ctx context.Context, id int64) (shard.Ahead, error) {
	return l.RenewAheadAt(ctx, contract.Carried(ctx, contract.AnyEpoch), id)
}

// TimeToLive calls TimeToLiveAt with the auth epoch in ctx.
func (l releasedLeader) TimeToLive(ctx context.Context, id int64, keys bool) (shard.LeaseLife, bool, error) {
	return l.TimeToLiveAt(ctx, contract.Carried(ctx, contract.AnyEpoch), id, keys)
}

// adaptUserStore adapts a UserStore to contract.UserStore, with fallbacks for the methods that it lacks.
func adaptUserStore(s UserStore) contract.UserStore {
	return contract.Optional[contract.UserStore](s, struct {
		UserStore
		fallbacks
	}{UserStore: s})
}

// fallbacks has the methods that a released Leader or UserStore may lack.
type fallbacks struct{}

// ReleaseLeases releases none.
func (fallbacks) ReleaseLeases(context.Context, []lease.Ref) ([]lease.Ref, error) { return nil, nil }

// CommitBound fails, so renewals use ordinary read barriers.
func (fallbacks) CommitBound(context.Context) (uint64, error) { return 0, errors.ErrUnsupported }

// RecordFenced records nothing.
func (fallbacks) RecordFenced(context.Context, uint64) error { return nil }

var _ contract.ReleasedCommands = (*Router)(nil)

// announcerOf adapts w's optional Announce method, which receives the backup's size in advance. It returns nil if w has none.
func announcerOf(w io.Writer) backup.Sizer {
	if sized, ok := w.(announcer); ok {
		return totalOnly{sized}
	}
	return nil
}

type announcer interface{ Announce(size int64) error }

// totalOnly is a backup.Sizer that ignores the progress.
type totalOnly struct{ announcer }

// Measuring does nothing.
func (totalOnly) Measuring(int64) error { return nil }

// LeaseRenew renews a lease at the moment of the call.
func (r *Router) LeaseRenew(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error) {
	return backend{r}.LeaseRenew(ctx, id, contract.Carried[contract.AdmitFunc](ctx, nil))
}

func carriedScope(ctx context.Context) *contract.Scope {
	return contract.Carried[*contract.Scope](ctx, nil)
}
