package mvcc

import (
	"slices"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// WatchOptions selects a watcher's events.
type WatchOptions struct {
	// Key and End are etcd's key and range_end. The watcher retains both slices.
	Key, End []byte
	// Start is the first revision to deliver, and may be in the future. 0 starts after the revision that Add returns.
	Start int64
	// After is a lower bound on the revision that Add returns. It applies only if Start is 0.
	After int64
	// Resume, unless 0, is the first revision to deliver. To move a watcher from another store, set Resume to the result of
	// Group.Cursor there, and keep the other options.
	Resume int64
	// Compacted, unless 0, is a compaction revision that the store may not have applied yet. Events read from history
	// at or below it have no PrevKv.
	Compacted int64
	// SkipUnchanged lets a watcher of one key pass a compaction if the key's version shows that the watcher has no event
	// there. It must not be set if Start may be a revision of a lost history, as after a restore.
	SkipUnchanged bool
	// PrevKV adds the key's previous version to each event.
	PrevKV bool
	// PrevValueLimit, if positive, cuts the previous values in events from history to this many bytes. Live events
	// keep their whole values, because watchers share them.
	PrevValueLimit int
	// NoPut and NoDelete leave out events of a kind.
	NoPut, NoDelete bool
	// SubRevisions requests the events' sub-revisions in WatchBatch.SubRevisions.
	SubRevisions bool
}

// WatchBatch is one delivery of events to a watcher.
type WatchBatch struct {
	// ID is the watcher's ID.
	ID int64
	// Events are ordered by revision and then by operation. A revision is never split across batches. Watchers share
	// the events, so they must not be changed.
	Events []*mvccpb.Event
	// SubRevisions are the events' sub-revisions, if requested. They order the events of a revision across shards (see Before).
	SubRevisions []uint32
	// Rev is the header's revision: the last event's for live events, or the watched keys' resolved revision for history.
	Rev int64
	// CompactRev, unless 0, is the compaction revision that has canceled the watcher. No batch follows. Until it is
	// removed, the watcher keeps its ID and makes Group.Progress return false.
	CompactRev int64
}

// watcherState is how a watcher gets its events.
type watcherState uint8

const (
	// watcherSynced watchers receive changes as they are published.
	watcherSynced watcherState = iota
	// watcherLagging watchers read history until they have caught up.
	watcherLagging
	// watcherParked watchers wait for an exclusive lock on some of their keys. They have read up to their keys'
	// resolved revision, and read history again when that advances.
	watcherParked
	// watcherEnded watchers were canceled by a compaction, and Poll has reported that.
	watcherEnded
	// watcherRemoved watchers are no longer in their group.
	watcherRemoved
)

const (
	// maxQueuedBatches and maxQueuedBytes bound the queue of an unpaced watcher. An empty queue accepts any batch.
	maxQueuedBatches = 128
	maxQueuedBytes   = 1 << 20
	// maxPacedBatches and maxPacedBytes bound a paced watcher's queue. They are higher, because the pacer limits the total.
	maxPacedBatches = 4096
	maxPacedBytes   = 4 << 20
	// keptQueue is the capacity, in batches, that an empty queue may retain.
	keptQueue = 2
	// eventOverhead is the size charged for a queued event in addition to its key and value.
	eventOverhead = 256
	// A watcher is charged queuedOverhead bytes for each queued batch, and referenceBytes for each reference to a shared event.
	queuedOverhead = 128
	referenceBytes = 16
)

// watcher is one watch. hub.mu guards its mutable fields.
type watcher struct {
	// These fields never change, so reading them needs no mutex.
	group *Group
	id    int64
	span  keys.Span
	opts  WatchOptions
	// point is set if span is a single key.
	point bool
	// removed mirrors watcherRemoved for a running read of history, which does not hold hub.mu.
	removed atomic.Bool

	state watcherState
	// min is the first revision that a synced watcher accepts. Earlier ones are already read or precede its start.
	min int64
	// next is the first revision that a lagging or parked watcher has not read.
	next int64
	// queue holds the batches to be polled, oldest first. Invariant: unless the watcher is synced, all queued revisions are
	// below the field next.
	queue []queued
	// bytes is the total size of the queued batches.
	bytes int
	// listed is set while the watcher is in its group's ready or untried list.
	listed bool
	// deferred is set if the pacer (Group.step), not Poll, reads the watcher's history. Invariant: a deferred watcher is
	// lagging, and is either in Group.backlog or being served by the running step.
	deferred bool
	// behind is set if the watcher may have undelivered events. Group.behind counts such watchers.
	behind bool
	// pin protects the watcher's history from CompactPhysically. It is nil unless a key lock has delayed the watcher.
	pin *historyPin

	// set and slot locate a synced watcher in the hub. set is nil if its span is empty.
	set  *watcherSet
	slot int
}

// queued is a batch for one watcher: the live events of one revision, or events from history.
type queued struct {
	// rev is the revision of the first event, and header is WatchBatch.Rev.
	rev, header int64
	// shared is nil for events from history.
	shared *sharedEvents
	events []*mvccpb.Event
	// subs are the events' sub-revisions, if WatchOptions.SubRevisions is set.
	subs  []uint32
	bytes int
}

// sharedEvents tracks the memory of one revision's live events, which watchers share. The memory is charged once, and
// released when the last paced watcher has dequeued the events.
type sharedEvents struct {
	rev            int64
	batches, bytes int
}

// addSub records an event's sub-revision, if the watcher requested them.
func (q *queued) addSub(w *watcher, sub uint32) {
	if w.opts.SubRevisions {
		q.subs = append(q.subs, sub)
	}
}

// drops reports whether the watcher's filters leave out an event.
func (w *watcher) drops(dead bool) bool {
	if dead {
		return w.opts.NoDelete
	}
	return w.opts.NoPut
}

// hasRoom reports whether the queue can take another batch.
func (w *watcher) hasRoom(size int) bool {
	if w.group.pacer != nil {
		return len(w.queue) < maxPacedBatches && w.bytes+size <= maxPacedBytes
	}
	return len(w.queue) < maxQueuedBatches && w.bytes+size <= maxQueuedBytes
}

// enqueueLocked queues e. If it cannot, it marks the watcher as lagging and returns false, and the caller must remove
// the watcher from the hub. hub.mu must be held.
func (w *watcher) enqueueLocked(e *liveEvent) bool {
	rev := e.c.it.mod
	size := e.bytes(w.opts.PrevKV)
	last, pacer := len(w.queue)-1, w.group.pacer
	continues := last >= 0 && w.queue[last].rev == rev
	fits := continues || last < 0 || w.hasRoom(size)
	var events []*mvccpb.Event
	if fits && (pacer == nil || pacer.Admit(size)) {
		events, _ = e.event(w.opts.PrevKV) // on failure the watcher reads history, which reports the error
	}
	if events == nil {
		if continues {
			w.unqueueLocked(&w.queue[last])
			w.queue[last], w.queue = queued{}, w.queue[:last]
		}
		w.lagLocked(rev)
		return false
	}
	if continues {
		w.queue[last].events = append(w.queue[last].events, events...)
	} else {
		w.queue = append(w.queue, queued{rev: rev, header: rev, events: events, shared: w.group.s.hub.sharedLocked(rev)})
	}
	q := &w.queue[len(w.queue)-1]
	q.addSub(w, e.c.it.sub)
	q.bytes += size
	w.bytes += size
	w.group.s.hub.queued++
	if pacer != nil {
		memory := max(size-e.charged, 0)
		e.charged += memory
		q.shared.bytes += memory
		if !continues {
			q.shared.batches++
			memory += queuedOverhead
		}
		pacer.Charge(size, memory+referenceBytes)
	}
	w.updateGroupLocked()
	return true
}

// queueHistoryLocked queues a batch that a step has read. hub.mu must be held.
func (w *watcher) queueHistoryLocked(b WatchBatch, size int) {
	w.queue = append(w.queue, queued{rev: b.Events[0].Kv.ModRevision, header: b.Rev, events: b.Events, subs: b.SubRevisions, bytes: size})
	w.bytes += size
	w.group.s.hub.queued += len(b.Events)
	w.group.unread++
}

// unqueueLocked updates the counters and the pacer for a batch that leaves the queue. hub.mu must be held.
func (w *watcher) unqueueLocked(q *queued) {
	g := w.group
	w.bytes -= q.bytes
	g.s.hub.queued -= len(q.events)
	switch {
	case q.shared == nil:
		g.takenLocked()
	case g.pacer != nil:
		memory := queuedOverhead + referenceBytes*len(q.events)
		q.shared.batches--
		if q.shared.batches == 0 {
			memory, q.shared.bytes = memory+q.shared.bytes, 0
		}
		g.pacer.Charge(-q.bytes, -memory)
	}
}

// lagLocked marks the watcher as lagging: once its queue is empty, it reads history starting at revision next. The
// caller removes it from the hub. hub.mu must be held.
func (w *watcher) lagLocked(next int64) {
	w.setStateLocked(watcherLagging)
	w.next = next
	w.updateGroupLocked()
}

// syncLocked switches a watcher that has caught up to live events, starting at w.next. hub.mu must be held.
func (w *watcher) syncLocked() {
	w.setStateLocked(watcherSynced)
	w.min = w.next
	if !w.span.Empty() {
		w.group.s.hub.addLocked(w)
	}
}

// syncOrParkLocked syncs a watcher that has no history left to read in st, the latest state, or parks it if any of its
// keys is locked exclusively. The watcher must not be in a watcherSet. hub.mu must be held.
func (w *watcher) syncOrParkLocked(st *state) {
	switch {
	case w.next <= st.readable(w.span):
	case st.keyLocks.anyExclusive(w.span):
		w.setStateLocked(watcherParked)
		w.pinHistoryLocked(st)
	default:
		w.syncLocked()
	}
}

// setStateLocked changes the watcher's state. hub.mu must be held.
func (w *watcher) setStateLocked(state watcherState) {
	h := &w.group.s.hub
	switch w.state {
	case watcherLagging:
		h.lagging--
		delete(w.group.lagging, w)
	case watcherParked:
		delete(h.parked, w)
	case watcherSynced, watcherEnded, watcherRemoved:
	}
	switch state {
	case watcherLagging:
		h.lagging++
		if w.group.lagging == nil {
			w.group.lagging = make(map[*watcher]struct{})
		}
		w.group.lagging[w] = struct{}{}
	case watcherParked:
		h.parked[w] = struct{}{}
	case watcherSynced, watcherEnded, watcherRemoved:
		w.unpinHistoryLocked()
	}
	w.state = state
}

// updateGroupLocked updates Group.behind after a change to the watcher's state or queue. If Poll has work for the
// watcher, it lists the watcher and wakes the group. hub.mu must be held.
func (w *watcher) updateGroupLocked() {
	g := w.group
	served := w.state == watcherSynced || w.state == watcherParked
	if behind := !served || len(w.queue) > 0; behind != w.behind {
		w.behind = behind
		if behind {
			g.behind++
		} else {
			g.behind--
		}
	}
	if !w.listed && (len(w.queue) > 0 || w.state == watcherLagging && !w.deferred) {
		w.listed = true
		if len(w.queue) == 0 && g.pacer != nil {
			g.untried = append(g.untried, w)
		} else {
			g.ready = append(g.ready, w)
		}
		g.signal()
	}
}

// takeLocked removes the oldest batch from the queue and returns it. hub.mu must
// be held.
func (w *watcher) takeLocked() WatchBatch {
	q := w.queue[0]
	w.queue[0] = queued{}
	w.unqueueLocked(&q)
	switch {
	case len(w.queue) > 1:
		w.queue = w.queue[1:]
	case cap(w.queue) > keptQueue:
		w.queue = nil
	default:
		w.queue = w.queue[:0]
	}
	return WatchBatch{ID: w.id, Events: q.events, SubRevisions: q.subs, Rev: q.header}
}

// takeBacklogLocked dequeues several live batches of a paced watcher and merges them, within the limits of a history
// batch. With one message per revision, a long queue would never drain on a saturated node. hub.mu must be held.
func (w *watcher) takeBacklogLocked() WatchBatch {
	limit, before := maxSmallBytes, w.bytes
	if w.group.pacer.Roomy() {
		limit = maxCatchUpBytes
	}
	b := w.takeLocked()
	b.Events = slices.Clip(b.Events) // other watchers share the array
	for revs := 1; revs < maxCatchUpRevs && len(w.queue) > 0; revs++ {
		if q := &w.queue[0]; q.shared == nil || before-w.bytes+q.bytes > limit {
			break
		}
		next := w.takeLocked()
		b.Events, b.SubRevisions, b.Rev = append(b.Events, next.Events...), append(b.SubRevisions, next.SubRevisions...), next.Rev
	}
	return b
}
