package shard

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/lease"
)

// maxAtomicEnds bounds the concurrent transactions of one lane.
const maxAtomicEnds = 256

// atomicLane is a FIFO queue of intact leases with the same registered shards. Each ends in its own transaction.
type atomicLane struct {
	queued []atomicEnd
	// running counts the lane's workers.
	running int
}

// atomicEnd is a lease that waits for its transaction. The backoff belongs to the lease and not to its lane, because a
// failure may affect only that lease's keys.
type atomicEnd struct {
	ref   lease.Ref
	retry timing.Backoff
}

// addAtomicLocked queues an intact lease. f.mu must be held.
func (f *finalizer) addAtomicLocked(ref lease.Ref) {
	key := fmt.Sprint(f.d.leases.Registered(ref.ID))
	l := f.term.atomic[key]
	if l == nil {
		l = &atomicLane{}
		f.term.atomic[key] = l
	}
	l.queued = append(l.queued, atomicEnd{ref: ref, retry: endBackoff()})
	f.term.inAtomic[ref] = true
}

// startAtomicLocked starts a worker per queued lease, up to each lane's limit. f.mu must be held.
func (f *finalizer) startAtomicLocked() {
	if f.d.others.Load() == nil {
		return
	}
	t := f.term
	for _, l := range t.atomic {
		for n := len(l.queued); n > 0 && l.running < maxAtomicEnds; n-- {
			l.running++
			f.life.Go(func(context.Context) { f.runAtomic(t, l) })
		}
	}
}

// runAtomic ends a lane's leases one at a time, until the lane is empty or the term ends.
func (f *finalizer) runAtomic(t *finalizerTerm, l *atomicLane) {
	for {
		end, ok := f.nextAtomic(t, l)
		if !ok {
			return
		}
		began := time.Now()
		err := (*f.d.others.Load()).End(t.ctx, f.d.replica.ShardID(), end.ref)
		if err != nil {
			if deservesWarning(t.ctx, err) {
				f.d.log.Warn("a cross-shard lease revocation is delayed; retrying", slog.String("lease", fmt.Sprintf("%x", uint64(end.ref.ID))),
					slog.Any("shards", f.d.leases.Registered(end.ref.ID)), slog.Any("error", err))
			}
			// Pause before the lease returns to its lane. Otherwise each tick would start another worker for it.
			pauseAfter(t.ctx, &end.retry, began)
		}
		f.recordAtomic(t, l, end, err)
	}
}

// nextAtomic dequeues a lane's first lease. If it returns false, the calling worker must exit.
func (f *finalizer) nextAtomic(t *finalizerTerm, l *atomicLane) (end atomicEnd, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term != t {
		return end, false
	}
	if len(l.queued) == 0 {
		l.running--
		return end, false
	}
	end = l.queued[0]
	l.queued = withoutFirst(l.queued, 1)
	return end, true
}

// recordAtomic records the result of a lease's transaction. After a failure, the lease returns to the back of its lane.
func (f *finalizer) recordAtomic(t *finalizerTerm, l *atomicLane, end atomicEnd, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term != t {
		return
	}
	if err != nil {
		l.queued = append(l.queued, end)
		return
	}
	delete(t.inAtomic, end.ref)
}
