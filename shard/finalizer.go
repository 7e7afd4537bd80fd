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
	// maxEndPerCommand bounds the leases that one command drops or forgets, and the tombstones that it takes away.
	maxEndPerCommand = 1000
	// endRetryPause lies between an attempt that failed and the next.
	endRetryPause = 100 * time.Millisecond
	// tombstoneTicks is how often a leader looks for tombstones that nothing needs.
	tombstoneTicks = 50
)

// finalizer carries on the ends of leases that have keys on other shards, while this node
// leads the leases' home: it has a transaction delete all their keys, or each of those shards
// its own where not all nodes knew such transactions when the end was decided, and then forgets
// the lease. Every step may be repeated, so that a new leader resumes what it finds.
type finalizer struct {
	d  *Data
	wg sync.WaitGroup

	mu sync.Mutex
	// term is nil while this node does not lead. Protected by mu, with all that is in
	// it; closed too.
	term   *finalizerTerm
	closed bool
	// sinceIdle counts the ticks since the last search for idle registrations, which continues at idleCursor. Both outlast
	// a term, so that frequent elections do not starve the search. Protected by mu.
	sinceIdle, idleCursor int
}

// finalizerTerm is what a leader has to do in one term.
type finalizerTerm struct {
	ctx    context.Context //nolint:containedctx // lasts as long as the term
	cancel context.CancelFunc
	// lanes lead to the shards that have keys to delete. None waits for another.
	lanes map[uint64]*dropLane
	// atomic are the leases that end in a transaction each, by the shards that have keys of them:
	// one without a leader holds up those that have keys there, and no others.
	atomic map[string]*atomicLane
	// remaining counts the lanes that a lease is in.
	remaining map[lease.Ref]int
	// finished are the leases that have no key left anywhere; forgetting says that some
	// are being forgotten.
	finished   []lease.Ref
	forgetting bool
	// ticks counts up to the next look at the tombstones; droppingTombstones says that some are
	// being taken away.
	ticks              int
	droppingTombstones bool
	idle               idleRounds
}

// dropLane is the leases whose keys one shard has still to delete, in the order in which
// they ended.
type dropLane struct {
	refs []lease.Ref
	// running says that a goroutine sees to them.
	running bool
}

func newFinalizer(d *Data) *finalizer { return &finalizer{d: d} }

// began starts a term with the leases that are ending.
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

// ended ends the term.
func (f *finalizer) ended() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.endedLocked()
}

// endedLocked is ended. f.mu must be held.
func (f *finalizer) endedLocked() {
	if f.term != nil {
		f.term.cancel()
		f.term = nil
	}
}

// add takes over leases whose end has been decided.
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

// addLocked takes over a lease, if it is ending and not there yet. f.mu must be held.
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

// tick starts what is to be done. The leader calls it.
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

// startLocked starts the lanes that have something to do. f.mu must be held.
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

// drop has a shard delete the keys of the leases in its lane, until there are none or
// the term ends.
func (f *finalizer) drop(t *finalizerTerm, shardID uint64, l *dropLane) {
	for {
		refs := f.next(t, l)
		if len(refs) == 0 {
			return
		}
		// The call is bounded as a client's is. A shorter bound would end it over and over
		// where the other shard is far away.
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

// next returns the first leases of a lane. They stay there until they are dropped.
// Where there are none the lane is at rest.
func (f *finalizer) next(t *finalizerTerm, l *dropLane) []lease.Ref {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term != t {
		return nil
	}
	l.running = len(l.refs) > 0
	return l.refs[:min(len(l.refs), maxEndPerCommand)]
}

// dropped takes the first leases of a lane out of it, and forgets those that are in no
// other.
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

// forgetLocked removes the records of leases that have no key left anywhere. What goes
// meanwhile waits and goes together. f.mu must be held.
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

// dropTombstonesLocked takes away the tombstones of leases that no command under way uses. f.mu
// must be held.
func (f *finalizer) dropTombstonesLocked() {
	t := f.term
	var refs []lease.Ref
	tombs := f.d.leases.Tombstones(maxEndPerCommand)
	if len(tombs) == maxEndPerCommand {
		t.ticks = tombstoneTicks // there may be more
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

// close stops the finalizer.
func (f *finalizer) close() {
	f.mu.Lock()
	f.closed = true
	f.endedLocked()
	f.mu.Unlock()
	f.wg.Wait()
}
