package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard"
)

// renewal renews one lease.
type renewal struct {
	id    int64
	epoch shard.AuthEpoch
}

func renewalFields(w *peercall.Wire, r *renewal) {
	w.Int(&r.id)
	w.Uint(&r.epoch)
}

var renewMethod = declareForLeader(21, "Renew", renewalFields, (*peercall.Wire).Int[int64],
	func(ctx context.Context, l leader.Leader, r renewal) (int64, error) {
		return l.Renew(ctx, r.epoch, r.id)
	})

// Renew renews a lease.
func (l *shardCalls) Renew(ctx context.Context, epoch shard.AuthEpoch, id int64) (ttl int64, err error) {
	return l.ask(ctx, renewMethod, renewal{id, epoch})
}

func aheadFields(w *peercall.Wire, a *shard.Ahead) {
	w.Int(&a.TTL)
	w.Uint(&a.Term)
	w.Uint(&a.Number)
}

// The caller completes the confirmation of this method: the renewal counts once a later batch of the term has applied.
var renewAheadMethod = declareForLeader(32, "RenewAhead", renewalFields, aheadFields,
	func(ctx context.Context, l leader.Leader, r renewal) (shard.Ahead, error) {
		return l.RenewAhead(ctx, r.epoch, r.id)
	})

// RenewAhead renews a lease, without a read barrier.
func (l *shardCalls) RenewAhead(ctx context.Context, epoch shard.AuthEpoch, id int64) (shard.Ahead, error) {
	return l.ask(ctx, renewAheadMethod, renewal{id, epoch})
}

// renewals renews several leases.
type renewals struct {
	ids   []int64
	epoch shard.AuthEpoch
}

func renewalsFields(w *peercall.Wire, r *renewals) {
	w.List(&r.ids, (*peercall.Wire).Int)
	w.Uint(&r.epoch)
}

func ttlsFields(w *peercall.Wire, ttls *[]int64) { w.List(ttls, (*peercall.Wire).Int) }

var renewBatchMethod = declareForLeader(73, "RenewBatch", renewalsFields, ttlsFields,
	func(ctx context.Context, l leader.Leader, r renewals) ([]int64, error) {
		return l.RenewBatch(ctx, r.epoch, r.ids)
	})

// RenewBatch renews several leases.
func (l *remoteLeader) RenewBatch(ctx context.Context, epoch shard.AuthEpoch, ids []int64) (ttls []int64, err error) {
	ttls, err = l.ask(ctx, renewBatchMethod, renewals{ids, epoch})
	if err == nil && len(ttls) != len(ids) {
		return nil, peercall.ErrMalformed
	}
	return ttls, err
}
