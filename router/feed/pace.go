package feed

import (
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/mvcc"
)

// If the pacer refuses a batch, the gateway discards it and closes the watcher at the source. The watcher is reopened
// at its cursor when its client polls and there is room. If there is none, a step of the pacer reserves memory for
// one batch.

// Pace subjects the group to a pacer. It must be called before Add. The provider has its own cache.
func (g *Group) Pace(p mvcc.Pacer, _ *mvcc.HistoryCache) { g.pacer = p }

// admit reports whether a batch may be queued. If not, it closes the watcher.
func (w *watcher) admit(b mvcc.WatchBatch) bool {
	g, size := w.g, 0
	for _, e := range b.Events {
		size += eventBytes(e)
	}
	if g.pacer == nil || size == 0 || w.prepaid || g.pacer.Admit(size) {
		w.prepaid = false
		return true
	}
	g.f.closeLocked(w)
	w.refused, g.refused = size, append(g.refused, w)
	g.notify()
	return false
}

// retryLocked reopens the refused watchers for which there is room, and schedules a step for the next.
func (g *Group) retryLocked() {
	for len(g.refused) > 0 && (g.refused[0].ended || g.pacer.Admit(max(g.refused[0].refused, maxFrameBytes))) {
		g.reopenLocked()
		g.pacer.Recheck()
	}
	// A merged watcher may stop polling after a queued batch, and the reservation would hold up its other shards.
	g.needsStep = len(g.refused) > 0 && len(g.refused[0].queue) == 0 && g.reserved == nil
	if g.needsStep && !g.scheduled {
		g.scheduled = true
		g.pacer.Schedule(g.step)
	}
}

func (g *Group) reopenLocked() {
	w := g.refused[0]
	g.refused[0], g.refused, w.refused = nil, g.refused[1:], 0
	w.open()
}

// step reopens a refused watcher, whose next batch is then admitted.
func (g *Group) step(small bool) (bytes int, ok bool) {
	g.f.mu.Lock()
	defer g.f.mu.Unlock()
	if !g.needsStep || len(g.refused) == 0 || g.refused[0].ended {
		g.scheduled = false
		g.notify()
		return 0, true
	}
	if small {
		return 0, false // the source chooses the size of a batch
	}
	w := g.refused[0]
	bytes, w.prepaid, g.reserved, g.scheduled = max(w.refused, maxFrameBytes), true, w, false
	g.reopenLocked()
	// An unavailable shard must not keep the reservation, or hold up the stream's steps for other shards.
	g.expiry = time.AfterFunc(2*g.f.c.Heartbeat, func() {
		g.f.mu.Lock()
		defer g.f.mu.Unlock()
		w.endReservation()
	})
	return bytes, true
}

// endReservation tells the pacer that the watcher's step is over, if it has one.
func (w *watcher) endReservation() {
	if g := w.g; g.reserved == w {
		g.reserved = nil
		g.expiry.Stop()
		g.pacer.Taken()
		g.notify()
	}
}

// charge adds one reference from a queue to an event, or removes one if delta is -1.
func (g *Group) charge(e *mvccpb.Event, delta int) {
	bytes, memory := referenceBytes, eventOverhead
	if addReference(g.queued, e, delta) {
		bytes += eventBytes(e)
		if g.pacer != nil && addReference(g.f.queued, e, delta) {
			memory += eventBytes(e)
		}
	}
	g.bytes += delta * bytes
	if g.pacer != nil {
		g.pacer.Charge(delta*eventBytes(e), delta*memory)
	}
}

// addReference changes an event's count, and reports whether that was its first or last reference.
func addReference(counts map[*mvccpb.Event]int, e *mvccpb.Event, delta int) bool {
	before := counts[e]
	counts[e] = before + delta
	if before+delta == 0 {
		delete(counts, e)
	}
	return before == 0 || before+delta == 0
}
