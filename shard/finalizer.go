package shard

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

const (
	// maxEndPerCommand bounds the leases or tombstones in one of the finalizer's commands.
	maxEndPerCommand = 1000
	// endRetryPause is the delay before a failed attempt is retried.
	endRetryPause = 100 * time.Millisecond
	// tombstoneTicks is the interval between two scans for unused tombstones.
	tombstoneTicks = 50
)

// finalizer deletes the keys that ending leases have on other shards. It runs on the owning shard's leader. An intact
// lease ends in one cross-shard transaction. If atomic ends were not enabled when the lease began to end, each shard
// drops its keys separately, and the finalizer then deletes the record. Every step is idempotent, so a new leader
// resumes from the replicated state.
type finalizer struct {
	d  *Data
	wg sync.WaitGroup

	mu sync.Mutex
	// term is nil unless this node leads. mu protects it, its contents and closed.
	term   *finalizerTerm
	closed bool
	// sinceIdle counts the ticks since the last search for idle registrations, which continues at idleCursor. Both outlast
	// a term, so that frequent elections do not starve the search. Protected by mu.
	sinceIdle, idleCursor int
}

// finalizerTerm is the finalizer's state for one leadership term.
type finalizerTerm struct {
	ctx    context.Context //nolint:containedctx // lasts as long as the term
	cancel context.CancelFunc
	// lanes has an independent queue for each shard that has keys to drop.
	lanes map[uint64]*dropLane
	// atomic queues the intact leases by their set of registered shards, so that a shard without a leader delays only the
	// leases that have keys there.
	atomic map[string]*atomicLane
	// remaining counts, for each ending lease, the lanes in which it is still queued.
	remaining map[lease.Ref]int
	// finished lists the leases whose keys all shards have dropped. forgetting is set while a command to delete their
	// records is in flight.
	finished   []lease.Ref
	forgetting bool
	// ticks counts the ticks since the last tombstone scan. droppingTombstones is set while a command to delete tombstones
	// is in flight.
	ticks              int
	droppingTombstones bool
	idle               idleRounds
}

// dropLane is a FIFO queue of the leases whose keys one shard has yet to delete.
type dropLane struct {
	refs []lease.Ref
	// running is set while a goroutine drains the lane.
	running bool
}

func newFinalizer(d *Data) *finalizer { return &finalizer{d: d} }

// began starts a leadership term, and queues the leases that are already ending.
func (f *finalizer) began(records []lease.Record) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.endedLocked()
	if f.closed {
		return
	}
	t := &finalizerTerm{lanes: make(map[uint64]*dropLane), atomic: make(map[string]*atomicLane), remaining: make(map[lease.Ref]int), idle: newIdleRounds()}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	f.term = t
	for _, rec := range records {
		f.addLocked(rec)
	}
}

// ended cancels the term's work.
func (f *finalizer) ended() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.endedLocked()
}

// endedLocked cancels the term's work. f.mu must be held.
func (f *finalizer) endedLocked() {
	if f.term != nil {
		f.term.cancel()
		f.term = nil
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
	f.startLocked()
}

// addLocked queues an ending lease, unless it is queued or its transaction has committed. f.mu must be held.
func (f *finalizer) addLocked(rec lease.Record) {
	ref := rec.Ref()
	if !rec.Ending || f.term.remaining[ref] > 0 || f.d.transactions.HasEnded(ref) {
		return
	}
	if rec.Intact {
		f.addAtomicLocked(ref)
		return
	}
	for _, shardID := range f.d.leases.Registered(rec.ID) {
		f.term.remaining[ref]++
		l := f.term.lanes[shardID]
		if l == nil {
			l = &dropLane{}
			f.term.lanes[shardID] = l
		}
		l.refs = append(l.refs, ref)
	}
}

// tick starts or retries pending work on each of the leader's ticks.
func (f *finalizer) tick() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term == nil {
		return
	}
	f.startLocked()
	f.forgetLocked()
	f.tickIdleLocked()
	if f.term.ticks++; f.term.ticks >= tombstoneTicks && !f.term.droppingTombstones {
		f.term.ticks = 0
		f.dropTombstonesLocked()
	}
}

// startLocked starts workers for the non-empty lanes. f.mu must be held.
func (f *finalizer) startLocked() {
	if f.d.others.Load() == nil {
		return
	}
	for shardID, l := range f.term.lanes {
		if !l.running && len(l.refs) > 0 {
			l.running = true
			t := f.term
			f.wg.Go(func() { f.drop(t, shardID, l) })
		}
	}
	f.startAtomicLocked()
}

// drop sends a lane's leases to its shard for key deletion, until the lane is empty or the term ends.
func (f *finalizer) drop(t *finalizerTerm, shardID uint64, l *dropLane) {
	for {
		refs := f.next(t, l)
		if len(refs) == 0 {
			return
		}
		// Add no timeout to the router's request timeout. A shorter one could fail every attempt on a high-latency link.
		err := (*f.d.others.Load()).Drop(t.ctx, shardID, refs)
		if err == nil {
			f.dropped(t, l, refs)
			continue
		}
		if !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrStopped) && t.ctx.Err() == nil {
			f.d.log.Warn("lease revocations are delayed; retrying",
				slog.Uint64("at", shardID), slog.Any("error", err))
		}
		timing.Sleep(t.ctx, endRetryPause)
	}
}

// next returns a lane's next batch without removing it. If the lane is empty, it marks the worker as stopped.
func (f *finalizer) next(t *finalizerTerm, l *dropLane) []lease.Ref {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term != t {
		return nil
	}
	l.running = len(l.refs) > 0
	return l.refs[:min(len(l.refs), maxEndPerCommand)]
}

// dropped removes a completed batch from a lane, and deletes the records of the leases that are in no other lane.
func (f *finalizer) dropped(t *finalizerTerm, l *dropLane, refs []lease.Ref) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term != t {
		return
	}
	if l.refs = l.refs[len(refs):]; len(l.refs) == 0 {
		l.refs = nil
	}
	for _, r := range refs {
		if t.remaining[r]--; t.remaining[r] == 0 {
			delete(t.remaining, r)
			t.finished = append(t.finished, r)
		}
	}
	f.forgetLocked()
}

// forgetLocked proposes to delete the records of finished leases. One command is in flight at a time, and leases that
// finish meanwhile share the next. f.mu must be held.
func (f *finalizer) forgetLocked() {
	t := f.term
	if t.forgetting || len(t.finished) == 0 {
		return
	}
	refs := t.finished[:min(len(t.finished), maxEndPerCommand)]
	settled := func(_ any, err error) {
		f.mu.Lock()
		defer f.mu.Unlock()
		t.forgetting = false
		if err != nil || f.term != t {
			return // the next tick tries again
		}
		if t.finished = t.finished[len(refs):]; len(t.finished) == 0 {
			t.finished = nil
		}
		f.forgetLocked()
	}
	p := raft.Proposal{Kind: raft.Kind(kindLeaseForget), Payload: appendRefs(refs)}
	t.forgetting = f.d.replica.SubmitLater(p, nil, settled) == nil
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

func (f *finalizer) close() {
	f.mu.Lock()
	f.closed = true
	f.endedLocked()
	f.mu.Unlock()
	f.wg.Wait()
}
