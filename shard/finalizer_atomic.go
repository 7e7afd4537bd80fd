package shard

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/lease"
)

// maxAtomicEnds bounds the concurrent transactions of one lane.
const maxAtomicEnds = 256

// atomicLane is a FIFO queue of intact leases with the same registered shards. Each ends in its own transaction.
type atomicLane struct {
	refs []lease.Ref
	// running counts the lane's workers.
	running int
}

// addAtomicLocked queues an intact lease. f.mu must be held.
func (f *finalizer) addAtomicLocked(ref lease.Ref) {
	key := fmt.Sprint(f.d.leases.Registered(ref.ID))
	l := f.term.atomic[key]
	if l == nil {
		l = &atomicLane{}
		f.term.atomic[key] = l
	}
	l.refs = append(l.refs, ref)
	f.term.inAtomic[ref] = true
}

// startAtomicLocked starts a worker per queued lease, up to each lane's limit. f.mu must be held.
func (f *finalizer) startAtomicLocked() {
	if f.d.others.Load() == nil {
		return
	}
	t := f.term
	for _, l := range t.atomic {
		for n := len(l.refs); n > 0 && l.running < maxAtomicEnds; n-- {
			l.running++
			f.life.Go(func(context.Context) { f.runAtomic(t, l) })
		}
	}
}

// runAtomic ends a lane's leases one at a time, until the lane is empty or the term ends.
func (f *finalizer) runAtomic(t *finalizerTerm, l *atomicLane) {
	for {
		ref, ok := f.nextAtomic(t, l)
		if !ok {
			return
		}
		err := (*f.d.others.Load()).End(t.ctx, f.d.replica.ShardID(), ref)
		f.recordAtomic(t, l, ref, err)
		if err == nil {
			continue
		}
		if deservesWarning(t.ctx, err) {
			f.d.log.Warn("a cross-shard lease revocation is delayed; retrying",
				slog.String("lease", fmt.Sprintf("%x", uint64(ref.ID))), slog.Any("shards", f.d.leases.Registered(ref.ID)), slog.Any("error", err))
		}
		timing.Sleep(t.ctx, endRetryPause)
	}
}

// nextAtomic dequeues a lane's first lease. If it returns false, the calling worker must exit.
func (f *finalizer) nextAtomic(t *finalizerTerm, l *atomicLane) (ref lease.Ref, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term != t {
		return ref, false
	}
	if len(l.refs) == 0 {
		l.running--
		return ref, false
	}
	ref, l.refs = l.refs[0], l.refs[1:]
	return ref, true
}

// recordAtomic records the result of a lease's transaction. After a failure, the lease returns to the back of its lane.
func (f *finalizer) recordAtomic(t *finalizerTerm, l *atomicLane, ref lease.Ref, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term != t {
		return
	}
	if err != nil {
		l.refs = append(l.refs, ref)
		return
	}
	delete(t.inAtomic, ref)
}
