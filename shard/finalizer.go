package shard

import (
	"context"
	"log/slog"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

const (
	// maxEndPerCommand bounds the leases or tombstones in one of the finalizer's commands.
	maxEndPerCommand = 1000
	// endRetryPause is the delay before a failed attempt is first retried. It doubles up to maxEndRetryPause, which bounds
	// how long a lease stays after its shards have recovered.
	endRetryPause    = 100 * time.Millisecond
	maxEndRetryPause = time.Second
	// tombstoneTicks is the interval between two scans for unused tombstones.
	tombstoneTicks = 50
)

func endBackoff() timing.Backoff { return timing.Backoff{First: endRetryPause, Max: maxEndRetryPause} }

// finalizer deletes the keys that ending leases have on other shards. It runs on the owning shard's leader. An intact
// lease ends in one cross-shard transaction. If atomic ends were not enabled when the lease began to end, each shard
// drops its keys separately, and the finalizer then deletes the record. Every step is idempotent, so a new leader
// resumes from the replicated state.
type finalizer struct {
	leaderTask[finalizerTerm]

	// sinceIdle counts the ticks since the last search for idle registrations, which continues at idleCursor. Both outlast
	// a term, so that frequent elections do not starve the search. Protected by mu.
	sinceIdle, idleCursor int
}

// finalizerTerm is the finalizer's state for one leadership term.
type finalizerTerm struct {
	ctx context.Context //nolint:containedctx // lasts as long as the term
	// drops tells each registered shard to delete the keys of the leases that are not intact.
	drops *outbox[lease.Ref, lease.Ref]
	// atomic queues the intact leases by their set of registered shards, so that a shard without a leader delays only the
	// leases that have keys there.
	atomic map[string]*atomicLane
	// inAtomic has the leases that are in one of those lanes, or whose transaction is in flight.
	inAtomic map[lease.Ref]bool
	// ticks counts the ticks since the last tombstone scan. droppingTombstones is set while a command to delete tombstones
	// is in flight.
	ticks              int
	droppingTombstones bool
	idle               idleRounds
}

func newFinalizer(d *Data) *finalizer { return &finalizer{leaderTask: newLeaderTask[finalizerTerm](d)} }

func (f *finalizer) newTerm(ctx context.Context) *finalizerTerm {
	drops := newOutbox(ctx, f.d, f.life, outboxConfig[lease.Ref, lease.Ref]{
		recordOf: func(ref lease.Ref) lease.Ref { return ref },
		batchLen: func(queued []lease.Ref) int { return min(len(queued), maxEndPerCommand) },
		send: func(ctx context.Context, shardID uint64, refs []lease.Ref) error {
			return (*f.d.others.Load()).Drop(ctx, shardID, refs)
		},
		retry: endBackoff(),
		warn: func(shardID uint64, err error) {
			f.d.log.Warn("lease revocations are delayed; retrying", slog.Uint64("at", shardID), slog.Any("error", err))
		},
		forget: func(refs []lease.Ref) raft.Proposal {
			return raft.Proposal{Kind: raft.Kind(kindLeaseForget), Payload: appendRefs(refs)}
		},
		maxForget: maxEndPerCommand,
		// Requests for an ending lease wait until its record is deleted.
		blocksCallers: func(lease.Ref) bool { return true },
	})
	return &finalizerTerm{
		ctx: ctx, drops: drops, idle: newIdleRounds(),
		atomic: make(map[string]*atomicLane), inAtomic: make(map[lease.Ref]bool),
	}
}

// began starts a leadership term, and queues the leases that are already ending.
func (f *finalizer) began(records []lease.Record) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.beginLocked(f.newTerm) {
		return
	}
	for _, rec := range records {
		f.addLocked(rec)
	}
}

// add queues leases that have just been marked as ending.
func (f *finalizer) add(ids []int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term == nil {
		return
	}
	for _, id := range ids {
		if rec, ok := f.d.leases.Get(id); ok {
			f.addLocked(rec)
		}
	}
	f.term.drops.start()
	f.startAtomicLocked()
}

// addLocked queues an ending lease, unless it is queued or its transaction has committed. f.mu must be held.
func (f *finalizer) addLocked(rec lease.Record) {
	ref := rec.Ref()
	if !rec.Ending || f.term.inAtomic[ref] || f.d.transactions.HasEnded(ref) {
		return
	}
	if rec.Intact {
		f.addAtomicLocked(ref)
		return
	}
	var messages []addressed[lease.Ref]
	for _, shardID := range f.d.leases.Registered(rec.ID) {
		messages = append(messages, addressed[lease.Ref]{shardID, ref})
	}
	if len(messages) > 0 {
		f.term.drops.add(ref, messages)
	}
}

// tick starts or retries pending work on each of the leader's ticks.
func (f *finalizer) tick() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term == nil {
		return
	}
	f.term.drops.tick()
	f.startAtomicLocked()
	f.tickIdleLocked()
	f.term.ticks++
	if f.term.ticks >= tombstoneTicks && !f.term.droppingTombstones {
		f.term.ticks = 0
		f.dropTombstonesLocked()
	}
}

// dropTombstonesLocked proposes to delete the tombstones of leases that no in-flight command uses. f.mu must be held.
func (f *finalizer) dropTombstonesLocked() {
	t := f.term
	var refs []lease.Ref
	tombs := f.d.leases.Tombstones(maxEndPerCommand)
	if len(tombs) == maxEndPerCommand {
		t.ticks = tombstoneTicks // more tombstones may remain, so scan again at the next tick
	}
	for _, r := range tombs {
		if !f.d.pending.has(r.ID) {
			refs = append(refs, r)
		}
	}
	if len(refs) == 0 {
		return
	}
	settled := func(any, error) {
		f.mu.Lock()
		defer f.mu.Unlock()
		t.droppingTombstones = false
	}
	t.droppingTombstones = f.d.replica.SubmitLater(raft.Proposal{Kind: raft.Kind(kindDropTombstones), Payload: appendRefs(refs)}, nil, settled) == nil
}
