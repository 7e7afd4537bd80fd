package shard

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

// maxAtomicEnds bounds the transactions of one lane that are under way.
const maxAtomicEnds = 256

// atomicLane is the leases that have keys on the same shards and that end in a transaction
// each, in the order in which their ends were decided.
type atomicLane struct {
	refs []lease.Ref
	// running counts the goroutines that see to them.
	running int
}

// addAtomicLocked takes over a lease that ends in a transaction. f.mu must be held.
func (f *finalizer) addAtomicLocked(ref lease.Ref) {
	key := fmt.Sprint(f.d.leases.Registered(ref.ID))
	l := f.term.atomic[key]
	if l == nil {
		l = &atomicLane{}
		f.term.atomic[key] = l
	}
	l.refs = append(l.refs, ref)
	f.term.remaining[ref]++
}

// startAtomicLocked starts transactions for the leases that wait for theirs. f.mu must be held.
func (f *finalizer) startAtomicLocked() {
	t := f.term
	for _, l := range t.atomic {
		for n := len(l.refs); n > 0 && l.running < maxAtomicEnds; n-- {
			l.running++
			f.wg.Go(func() { f.runAtomic(t, l) })
		}
	}
}

// runAtomic ends leases of a lane, one after the other, until there are none or the term ends.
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
		if !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrStopped) && t.ctx.Err() == nil {
			f.d.log.Warn("a cross-shard lease revocation is delayed; retrying",
				slog.String("lease", fmt.Sprintf("%x", uint64(ref.ID))), slog.Any("shards", f.d.leases.Registered(ref.ID)), slog.Any("error", err))
		}
		timing.Sleep(t.ctx, endRetryPause)
	}
}

// nextAtomic takes the first lease out of a lane. Where there is none the calling goroutine ends.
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

// recordAtomic notes what became of the end of a lease: it took place, or is tried again behind the
// others of its lane.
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
	delete(t.remaining, ref)
}
