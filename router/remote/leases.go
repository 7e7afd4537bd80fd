package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard"
)

// lifeQuery asks for a lease's record and remaining time, and optionally its keys.
type lifeQuery struct {
	id    int64
	keys  bool
	epoch shard.AuthEpoch
}

func lifeQueryFields(w *peercall.Wire, q *lifeQuery) {
	w.Int(&q.id)
	w.Bool(&q.keys)
	w.Uint(&q.epoch)
}

// foundLife is the response to a lifeQuery. It has no fields if the lease does not exist.
type foundLife struct {
	shard.LeaseLife

	found bool
}

func foundLifeFields(w *peercall.Wire, l *foundLife) {
	l.found = w.Optional(l.found)
	if !l.found {
		return
	}
	w.Int(&l.ID)
	w.Int(&l.TTL)
	w.Uint(&l.Incarnation)
	w.Int(&l.Checkpoint)
	w.Bool(&l.Ending)
	w.Int(&l.Remaining)
	w.NullableList(&l.Keys, (*peercall.Wire).Bytes)
	w.List(&l.RegisteredShards, (*peercall.Wire).Uint)
	w.Uint(&l.Term)
	w.Uint(&l.Unregistered)
}

var timeToLiveMethod = declareForLeader(22, "TimeToLive", lifeQueryFields, foundLifeFields,
	func(ctx context.Context, l leader.Leader, q lifeQuery) (foundLife, error) {
		life, found, err := l.TimeToLive(ctx, q.epoch, q.id, q.keys)
		return foundLife{life, found}, err
	})

// TimeToLive returns a lease's record and remaining time.
func (l *shardCalls) TimeToLive(ctx context.Context, epoch shard.AuthEpoch, id int64, keys bool) (shard.LeaseLife, bool, error) {
	life, err := l.ask(ctx, timeToLiveMethod, lifeQuery{id, keys, epoch})
	return life.LeaseLife, life.found, err
}

var awaitEndedMethod = declareForLeader(23, "AwaitEnded", (*peercall.Wire).Int[int64], peercall.Nothing,
	func(ctx context.Context, l leader.Leader, id int64) (peercall.None, error) {
		return peercall.None{}, l.AwaitEnded(ctx, id)
	})

// AwaitEnded waits for the end of a lease.
func (l *shardCalls) AwaitEnded(ctx context.Context, id int64) error {
	_, err := l.ask(ctx, awaitEndedMethod, id)
	return err
}

// registration says that a shard may have keys attached to a lease.
type registration struct {
	id      int64
	shardID uint64
}

func registrationFields(w *peercall.Wire, r *registration) {
	w.Int(&r.id)
	w.Uint(&r.shardID)
}

var registerMethod = declareForLeader(24, "Register", registrationFields, (*peercall.Wire).Uint[uint64],
	func(ctx context.Context, l leader.Leader, r registration) (uint64, error) {
		return l.Register(ctx, r.id, r.shardID)
	})

// Register records at a lease's owning shard that another shard may have keys attached to it.
func (l *shardCalls) Register(ctx context.Context, id int64, shardID uint64) (incarnation uint64, err error) {
	return l.ask(ctx, registerMethod, registration{id, shardID})
}

func refsFields(w *peercall.Wire, refs *[]lease.Ref) {
	w.List(refs, func(w *peercall.Wire, r *lease.Ref) {
		w.Int(&r.ID)
		w.Uint(&r.Incarnation)
	})
}

var dropMethod = declareForLeader(25, "Drop", refsFields, peercall.Nothing,
	func(ctx context.Context, l leader.Leader, ended []lease.Ref) (peercall.None, error) {
		return peercall.None{}, l.Drop(ctx, ended)
	})

// Drop deletes the keys of leases whose end is decided. It is idempotent.
func (l *shardCalls) Drop(ctx context.Context, ended []lease.Ref) error {
	_, err := l.ask(ctx, dropMethod, ended)
	return err
}

var releaseLeasesMethod = declareForLeader(33, "ReleaseLeases", refsFields, refsFields,
	func(ctx context.Context, l leader.Leader, refs []lease.Ref) ([]lease.Ref, error) {
		return l.ReleaseLeases(ctx, refs)
	})

// ReleaseLeases has the shard forget idle leases.
func (l *shardCalls) ReleaseLeases(ctx context.Context, refs []lease.Ref) ([]lease.Ref, error) {
	return l.ask(ctx, releaseLeasesMethod, refs)
}
