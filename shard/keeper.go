package shard

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

// Limits on the leases in one expiry or checkpoint command.
const (
	maxExpirePerCommand      = 1000
	maxCheckpointsPerCommand = 1000
)

// keeper runs a shard's lease clock while this node leads: it renews leases, and proposes expiries and checkpoints. It
// is the only source of time for leases, and reads only the monotonic clock.
type keeper struct {
	d *Data
	// start is the origin of the monotonic time.
	start time.Time

	mu sync.Mutex
	// clock is the lease clock of term, or nil unless this node leads. Both are protected by mu.
	clock *lease.Clock
	term  uint64
	// granted is the newest lease incarnation that the clock has seen. Protected by mu.
	granted uint64
	// expiring and checkpointing limit each kind of command to one in flight. Protected by mu.
	expiring, checkpointing bool
	// changed is closed and replaced when an expiry command completes, an ending lease is deleted, the reshard phase
	// changes or the term ends. Protected by mu.
	changed chan struct{}
}

var _ raft.Leadership = (*keeper)(nil)

func newKeeper(d *Data) *keeper {
	return &keeper{d: d, start: time.Now(), changed: make(chan struct{})}
}

func (k *keeper) now() time.Duration { return time.Since(k.start) }

// Began starts a term's lease clock, from full TTLs or logged checkpoints. It also starts the finalizer and the resolver.
func (k *keeper) Began(term uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.term = term
	k.startLocked()
}

// restart starts a new lease clock after a reshard has activated this shard, if this node leads it.
func (k *keeper) restart() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.clock != nil {
		k.startLocked()
	}
}

// startLocked starts a new clock with the leases of the table. k.mu must be held.
func (k *keeper) startLocked() {
	k.clock = lease.NewClock(raft.LeadershipTick)
	k.granted = k.d.leases.Granted()
	k.d.finalizer.began(k.clock.StartFrom(k.now(), k.d.leases))
	k.d.resolver.began()
	k.expiring, k.checkpointing = false, false
}

// Ended discards the lease clock, and cancels the work of the finalizer and the resolver.
func (k *keeper) Ended() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.clock = nil
	k.d.finalizer.ended()
	k.d.resolver.ended()
	k.notifyLocked()
}

// notify locks k.mu and wakes the calls that wait for an ending lease.
func (k *keeper) notify() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.notifyLocked()
}

// notifyLocked wakes the calls that wait for an ending lease. k.mu must be held.
func (k *keeper) notifyLocked() {
	close(k.changed)
	k.changed = make(chan struct{})
}

// Tick advances the lease clock and starts the work that is due. The clock stops while the shard is paused, because
// keepalives are rejected then.
func (k *keeper) Tick() {
	if k.d.paused() {
		return
	}
	k.d.finalizer.tick()
	k.d.resolver.tick()
	// Skip checkpoints while apply lags: a checkpointed lease's next renewal needs a log entry, and would lag too.
	prompt := k.d.replica.ApplyDelay() < raft.LeadershipTick
	k.mu.Lock()
	c := k.clock
	if c == nil || c.Len() == 0 {
		k.mu.Unlock()
		return
	}
	c.Advance(k.now())
	// A starting node may lead before Data.Connect. Expiry waits until then, because it may have to delete keys on other shards.
	connected := k.d.others.Load() != nil || !k.d.Descriptor().Ordered
	expire, checkpoint := connected && !k.expiring && c.MayBeDue(), prompt && !k.checkpointing && c.MayNeedCheckpoint()
	k.expiring = k.expiring || expire
	k.checkpointing = k.checkpointing || checkpoint
	k.mu.Unlock()
	if expire {
		yieldToKeepalives()
		k.expire(c)
	}
	if checkpoint {
		k.checkpoint(c)
	}
}

// expire queues an expiry command. Its leases are chosen when it leaves the queue, so a renewal can save one until then.
func (k *keeper) expire(c *lease.Clock) {
	p := raft.Proposal{Kind: raft.Kind(kindLeaseExpire)}
	most := maxExpirePerCommand
	if k.d.Descriptor().Ordered {
		if others := k.d.others.Load(); others != nil && (*others).EndsAtomically() {
			p.Kind = raft.Kind(kindLeaseEnd)
		}
		k.mu.Lock()
		most = c.CountDue(maxExpirePerCommand)
		k.mu.Unlock()
		p.Revisions, p.Writes = max(most, 1), raft.Writes{Unknown: true}
	}
	var ids []int64
	fill := func() ([]byte, bool) {
		k.mu.Lock()
		defer k.mu.Unlock()
		if k.clock != c {
			return nil, false
		}
		ids = k.postponeLocked(c, c.Due(most))
		var payload []byte
		for _, id := range ids {
			if rec, ok := k.recordLocked(id); ok {
				payload = appendLeaseRef(payload, leaseRef{id: id, incarnation: rec.Incarnation})
			}
		}
		return payload, len(payload) > 0
	}
	settled := func(result any, err error) {
		k.mu.Lock()
		if k.clock != c {
			k.mu.Unlock()
			return
		}
		for _, id := range ids {
			if rec, ok := k.d.leases.Get(id); c.Ending(id) && (!ok || !rec.Ending) {
				c.Withdraw(id)
			}
		}
		k.notifyLocked()
		// A mass expiry continues without waiting for the next tick, as long as it makes progress.
		ended, _ := result.([]int64)
		k.expiring = err == nil && len(ended) > 0 && c.MayBeDue()
		again := k.expiring
		k.mu.Unlock()
		if again {
			k.expire(c)
		}
	}
	if err := k.d.replica.SubmitLater(p, fill, settled); err != nil {
		settled(nil, err)
	}
}

// recordLocked returns the record of the grant that the clock tracks under id, if it still exists. The table can be
// ahead of the clock, and may already hold a new grant of the same ID. k.mu must be held.
func (k *keeper) recordLocked(id int64) (lease.Record, bool) {
	rec, ok := k.d.leases.Get(id)
	return rec, ok && rec.Incarnation <= k.granted
}

// checkpoint queues a command that records the remaining TTLs of leases without a recent keepalive.
func (k *keeper) checkpoint(c *lease.Clock) {
	fill := func() ([]byte, bool) {
		k.mu.Lock()
		defer k.mu.Unlock()
		if k.clock != c {
			return nil, false
		}
		var payload []byte
		for _, a := range c.CheckpointsDue(maxCheckpointsPerCommand) {
			if rec, ok := k.recordLocked(a.ID); ok {
				payload = appendLeaseRef(payload, leaseRef{a.ID, rec.Incarnation, a.Remaining})
			}
		}
		return payload, len(payload) > 0
	}
	settled := func(any, error) {
		k.mu.Lock()
		defer k.mu.Unlock()
		if k.clock == c {
			k.checkpointing = false
		}
	}
	if err := k.d.replica.SubmitLater(raft.Proposal{Kind: raft.Kind(kindLeaseCheckpoint)}, fill, settled); err != nil {
		settled(nil, err)
	}
}

// applied passes a committed run's granted and ended leases to the clock and the finalizer.
func (k *keeper) applied(r *dataRun) {
	if len(r.granted) == 0 && len(r.ended) == 0 && len(r.ending) == 0 {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.clock == nil {
		return
	}
	now := k.now()
	for _, rec := range r.granted {
		k.granted = max(k.granted, rec.Incarnation)
		if cur, ok := k.d.leases.Get(rec.ID); ok && cur.Incarnation == rec.Incarnation {
			k.clock.Grant(now, rec.ID, rec.TTL)
		}
	}
	for _, id := range r.ending {
		k.clock.End(id)
	}
	for _, id := range r.ended {
		if _, ok := k.d.leases.Get(id); !ok {
			k.clock.Remove(id)
		}
	}
	if len(r.ending) > 0 {
		k.d.finalizer.add(r.ending)
	}
	if r.forgotten {
		k.notifyLocked()
	}
}

// renewal is the result of restarting a lease's timer, before leadership is confirmed.
type renewal struct {
	lease.Renewal
	// clock and term identify the lease clock on which the timer was restarted.
	clock *lease.Clock
	term  uint64
	// changed is closed when a renewal that found its lease ending should retry.
	changed chan struct{}
}

// renewClock restarts a lease's timer, or returns ErrOutdated if epoch is below the auth epoch barrier. It checks the epoch
// only after it has found a running lease clock, which guarantees that the barriers of all earlier terms have applied.
func (d *Data) renewClock(epoch AuthEpoch, id int64) (renewal, error) {
	k := d.keeper
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.clock == nil {
		return renewal{}, raft.ErrNotLeader
	}
	if err := d.checkEpoch(epoch); err != nil {
		return renewal{}, err
	}
	return renewal{k.clock.Renew(k.now(), id), k.clock, k.term, k.changed}, nil
}

// isCurrent reports whether c is still the active lease clock. Each term gets a new clock before its leader serves. So
// a caller can use this after a read barrier to check that leadership was confirmed in c's term.
func (k *keeper) isCurrent(c *lease.Clock) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.clock == c
}

// Renew restarts a lease's TTL, and then confirms that this node still leads in the same term. It returns the TTL in
// seconds, or 0 if the lease does not exist. If the lease is ending, it waits for the outcome. It returns ErrOutdated
// if epoch is below the shard's auth epoch barrier.
//
// If the lease has a lock-delay lease (keys.DelayLease), that is renewed afterwards. So the delay holds whichever API
// renews the lock.
func (d *Data) Renew(ctx context.Context, epoch AuthEpoch, id int64) (int64, error) {
	ttl, err := d.renew(ctx, epoch, id)
	if err != nil || ttl == 0 {
		return 0, err
	}
	if delay, ok := d.delayLease(id); ok {
		if _, err := d.renew(ctx, epoch, delay); err != nil {
			return 0, err
		}
	}
	return ttl, nil
}

// delayLease returns the ID of a lease's lock-delay lease, if it has one. A matching ID is not enough, because clients
// can choose lease IDs. Both leases must also have been granted or resized by the same command.
func (d *Data) delayLease(id int64) (int64, bool) {
	delay, ok := keys.DelayLease(id)
	return delay, ok && d.leases.Consecutive(id, delay)
}

// renew renews one lease, without its lock-delay lease. See Renew.
func (d *Data) renew(ctx context.Context, epoch AuthEpoch, id int64) (int64, error) {
	for {
		n, err := d.renewClock(epoch, id)
		if err != nil {
			return 0, err
		}
		d.replica.Stall("renewed")
		switch n.Status {
		case lease.Ending:
			if d.paused() {
				return 0, ErrFrozen
			}
			select {
			case <-n.changed:
				continue
			case <-ctx.Done():
				return 0, context.Cause(ctx)
			}
		case lease.Checkpointed:
			if err := d.clearCheckpoint(ctx, id, n); err != nil {
				return 0, err
			}
		case lease.Live, lease.Unknown:
			if err := d.confirmLease(ctx, id); err != nil {
				return 0, err
			}
		}
		// Check the epoch again: a follower may have applied and acknowledged a higher barrier before this leader applied it.
		if err := d.checkEpoch(epoch); err != nil {
			return 0, err
		}
		if !d.keeper.isCurrent(n.clock) {
			continue // a new clock has started, which has not seen this renewal
		}
		rec, ok := d.leases.Get(id)
		if ok && rec.Ending {
			if err := d.awaitForgotten(ctx, id); err != nil {
				return 0, err
			}
			continue
		}
		if !ok {
			return 0, nil
		}
		if n.Status == lease.Unknown {
			continue // the lease was granted after renewClock looked for it, so renew again
		}
		d.observer.LeaseRenewed()
		return rec.TTL, nil
	}
}

// clearCheckpoint logs the renewal of a checkpointed lease. The entry can apply only in the renewal's term, so it also
// confirms leadership.
func (d *Data) clearCheckpoint(ctx context.Context, id int64, n renewal) error {
	rec, ok := d.leases.Get(id)
	if !ok {
		return d.confirmServing(ctx)
	}
	payload := appendLeaseRef(nil, leaseRef{id: id, incarnation: rec.Incarnation})
	_, err := d.replica.Submit(ctx, raft.Proposal{Kind: raft.Kind(kindLeaseClearCheckpoint), Payload: payload, Term: n.term})
	switch {
	case err == nil:
		k := d.keeper
		k.mu.Lock()
		if k.clock == n.clock {
			k.clock.CheckpointCleared(id, n.CheckpointSeq)
		}
		k.mu.Unlock()
		return nil
	case errors.Is(err, lease.ErrNotFound):
		return nil
	default:
		return err
	}
}

// AwaitEnded waits until an ending lease and all its keys are deleted. It starts with a read barrier, because the
// caller's replica may have applied the start of the end before this one. Errors are those of Confirm, ErrFrozen and
// the context's.
func (d *Data) AwaitEnded(ctx context.Context, id int64) error {
	if err := d.confirmServing(ctx); err != nil {
		return err
	}
	return d.awaitForgotten(ctx, id)
}

// awaitForgotten waits until an ending lease's record is deleted. The caller must have passed a read barrier. No second
// barrier is needed, because the record's deletion is logged only after all the lease's keys are deleted.
func (d *Data) awaitForgotten(ctx context.Context, id int64) error {
	k := d.keeper
	for {
		k.mu.Lock()
		leads, settled := k.clock != nil, k.changed
		k.mu.Unlock()
		if rec, ok := d.leases.Get(id); !ok || !rec.Ending {
			return nil
		}
		if d.paused() {
			return ErrFrozen
		}
		if !leads {
			return raft.ErrNotLeader
		}
		select {
		case <-settled:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Leases returns all lease records, sorted by ID. It is linearizable after Confirm.
func (d *Data) Leases() []lease.Record { return d.leases.All() }

// LeaseSize returns the accounted size of the leases in bytes, without their keys.
func (d *Data) LeaseSize() int64 { return d.leases.Size() }

// LeaseLife is the result of TimeToLive.
type LeaseLife struct {
	lease.Record
	// Remaining is the time until the lease expires.
	Remaining time.Duration
	// Keys are the keys attached, in order; nil unless asked for.
	Keys [][]byte
	// RegisteredShards are the registered shards: those other than the owner that may have keys of the lease.
	RegisteredShards []uint64
	// Term is the leader's term, and Unregistered counts the lease's dropped registrations. If both are the same in two
	// responses, no shard has left RegisteredShards between them.
	Term, Unregistered uint64
}

// TimeToLive describes a lease, or returns false if it does not exist. A follower returns ErrNotLeader.
func (d *Data) TimeToLive(ctx context.Context, epoch AuthEpoch, id int64, keys bool) (LeaseLife, bool, error) {
	if err := d.confirmServing(ctx); err != nil {
		return LeaseLife{}, false, err
	}
	if err := d.checkEpoch(epoch); err != nil {
		return LeaseLife{}, false, err
	}
	k := d.keeper
	k.mu.Lock()
	if k.clock == nil {
		k.mu.Unlock()
		return LeaseLife{}, false, raft.ErrNotLeader
	}
	clock, term := k.clock, k.term
	remaining, ticking := clock.Remaining(k.now(), id)
	k.mu.Unlock()
	rec, ok := d.leases.Get(id)
	if ok && rec.Ending {
		return LeaseLife{}, false, lease.ErrEnding
	}
	if !ok || !ticking {
		return LeaseLife{}, false, nil
	}
	life := LeaseLife{Record: rec, Remaining: remaining, RegisteredShards: d.leases.Registered(id)}
	// Read Unregistered after RegisteredShards, so that it counts every removal that RegisteredShards reflects. It is comparable only within a term.
	life.Term, life.Unregistered = term, d.leases.Unregistered(id)
	if !k.isCurrent(clock) {
		return LeaseLife{}, false, raft.ErrNotLeader
	}
	if keys {
		life.Keys = d.leases.Keys(id)
	}
	return life, true, nil
}
