package mvcc

import (
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// WatchOptions says what a watcher wants to see.
type WatchOptions struct {
	// Key and End name the keys by etcd's range_end rules. The watcher keeps
	// both slices.
	Key, End []byte
	// Start is the first revision to see, which may be in the future; 0 means
	// the first after the registration.
	Start int64
	// After is the lowest revision that counts as that of the registration; without
	// Start.
	After int64
	// Resume, unless 0, is the first revision to deliver. It continues a watcher of another store from
	// its Cursor; the other options stay as they were.
	Resume int64
	// Compacted is a revision up to which no version before an event is told of, though
	// the store may still have it; 0 for none.
	Compacted int64
	// PrevKV asks for the versions before the events.
	PrevKV bool
	// NoPut and NoDelete leave out events of a kind.
	NoPut, NoDelete bool
	// Places asks for the places of events.
	Places bool
}

// WatchBatch is what a watcher is handed at one time.
type WatchBatch struct {
	// ID is the watcher's.
	ID int64
	// Events are ordered by revision and, within one, by operation. All events
	// of one revision that the watcher wants come in one batch. Events are
	// shared: nobody may change them.
	Events []*mvccpb.Event
	// Places are the places of events among all changes of their revision, over whichever
	// stores those are; nil unless asked for.
	Places []uint32
	// Rev is the revision for the header: that of the last event when they are live,
	// the store's when they come from history.
	Rev int64
	// CompactRev, if not 0, says that history the watcher needed is compacted up
	// to there. Nothing more will come, but the watcher keeps its id, and its
	// group from making progress, until it is removed.
	CompactRev int64
}

// watcherState is how a watcher gets its events.
type watcherState uint8

const (
	// watcherSynced watchers are offered every change as it is published.
	watcherSynced watcherState = iota
	// watcherLagging watchers read history until they have caught up.
	watcherLagging
	// watcherParked watchers have had all that is resolved of their keys, of which some
	// are held exclusively. They read history when more is resolved.
	watcherParked
	// watcherEnded watchers have been told that they were overtaken by a
	// compaction.
	watcherEnded
	// watcherRemoved watchers are no longer in their group.
	watcherRemoved
)

const (
	// maxQueuedBatches and maxQueuedBytes bound what is queued for one watcher.
	// One batch is queued however large.
	maxQueuedBatches = 128
	maxQueuedBytes   = 1 << 20
	// A pacer bounds the memory of all queues together, so each has room for several applied batches.
	maxPacedBatches = 4096
	maxPacedBytes   = 4 << 20
	// keptQueue is the room, in batches, that an empty queue may hold on to.
	keptQueue = 2
	// eventOverhead is what a queued event counts beside its key and value.
	eventOverhead = 256
	// queuedOverhead and referenceBytes are the memory that a watcher needs for a batch and for a shared event.
	queuedOverhead = 128
	referenceBytes = 16
)

// watcher is one watch. hub.mu guards it, except what is immutable.
type watcher struct {
	// Immutable.
	group *Group
	id    int64
	span  keys.Span
	opts  WatchOptions
	// point says that span is one key.
	point bool

	state watcherState
	// min is the revision below which a synced watcher wants no events: it has
	// had them, or they come before its start.
	min int64
	// next is where a lagging or parked watcher goes on to read.
	next int64
	// queue holds the batches to be polled. The first batch is the
	// oldest. Invariant: all its revisions are below next unless the watcher is synced.
	queue []queued
	// bytes is the size of what is in queue.
	bytes int
	// listed says that the watcher is in its group's ready or untried list.
	listed bool
	// deferred says that only the pacer's steps read its history. Invariant: it is lagging, and in the backlog or being read.
	deferred bool
	// behind says that it is counted in its group's number of those behind.
	behind bool
	// pin is the history that is kept for a watcher that reads it because of a hold, nil for
	// others.
	pin *historyPin

	// set and slot say where the hub has a synced watcher. set is nil if its
	// span is empty.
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
	// subs are those of the events, if the watcher wants them.
	subs  []uint32
	bytes int
}

// sharedEvents is the memory of one revision's live events. It is charged once, while any paced watcher has a batch of them.
type sharedEvents struct {
	rev            int64
	batches, bytes int
}

// addSub notes the place of an event, if the watcher wants it.
func (q *queued) addSub(w *watcher, sub uint32) {
	if w.opts.Places {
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

// enqueueLocked queues e, or makes the watcher a lagging one and returns false;
// the hub has it still. hub.mu must be held.
func (w *watcher) enqueueLocked(e *liveEvent) bool {
	rev := e.c.it.mod
	size := e.bytes(w.opts.PrevKV)
	last, pacer := len(w.queue)-1, w.group.pacer
	continues := last >= 0 && w.queue[last].rev == rev
	fits := continues || last < 0 || w.hasRoom(size)
	var events []*mvccpb.Event
	if fits && (pacer == nil || pacer.Admit(size)) {
		events, _ = e.event(w.opts.PrevKV) // the read from history reports a failure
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
	w.queue = append(w.queue, queued{rev: b.Events[0].Kv.ModRevision, header: b.Rev, events: b.Events, subs: b.Places, bytes: size})
	w.bytes += size
	w.group.s.hub.queued += len(b.Events)
	w.group.unread++
}

// unqueueLocked settles the accounts for a batch that leaves the queue. hub.mu must be held.
func (w *watcher) unqueueLocked(q *queued) {
	g := w.group
	w.bytes -= q.bytes
	g.s.hub.queued -= len(q.events)
	switch {
	case q.shared == nil:
		g.takenLocked()
	case g.pacer != nil:
		memory := queuedOverhead + referenceBytes*len(q.events)
		if q.shared.batches--; q.shared.batches == 0 {
			memory, q.shared.bytes = memory+q.shared.bytes, 0
		}
		g.pacer.Charge(-q.bytes, -memory)
	}
}

// lagLocked makes the watcher one that reads history from revision next on,
// once its queue is empty. The caller takes it out of the hub. hub.mu must be
// held.
func (w *watcher) lagLocked(next int64) {
	w.setStateLocked(watcherLagging)
	w.next = next
	w.updateGroupLocked()
}

// syncLocked makes the watcher, which has had everything up to the store's
// revision, one that is offered changes from next on. hub.mu must be held.
func (w *watcher) syncLocked() {
	w.setStateLocked(watcherSynced)
	w.min = w.next
	if !w.span.Empty() {
		w.group.s.hub.addLocked(w)
	}
}

// syncOrParkLocked parks or syncs the watcher, which is in no set of the hub, if it has read all
// that can be read in st, the store's state. hub.mu must be held.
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

// updateGroupLocked brings the group's accounts in line with the watcher's state.
// hub.mu must be held.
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
		if w.listed = true; len(w.queue) == 0 && g.pacer != nil {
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
	return WatchBatch{ID: w.id, Events: q.events, Places: q.subs, Rev: q.header}
}

// takeBacklogLocked is takeLocked for a long queue of a paced group. It merges live batches up to the size of one from
// history, because a message for each revision cannot keep up with a saturated node. hub.mu must be held.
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
		b.Events, b.Places, b.Rev = append(b.Events, next.Events...), append(b.Places, next.Places...), next.Rev
	}
	return b
}
