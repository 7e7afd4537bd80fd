package mvcc

import (
	"go.etcd.io/etcd/pkg/v3/adt"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// unsyncLocked switches the synced watchers of newly locked keys (set) from live events to reading history. Live events
// could arrive out of order, because the locking transaction may commit below revisions that were already applied. The
// watchers resume after the resolved revision of st, the state before the lock. h.mu must be held.
func (h *hub) unsyncLocked(set keys.Set, st *state) {
	for _, watchers := range h.watching(set) {
		for len(watchers.list) > 0 {
			w := watchers.list[len(watchers.list)-1]
			h.removeLocked(w)
			w.lagLocked(max(w.min, st.resolved+1))
			w.pinHistoryLocked(st)
		}
	}
}

// historyPin protects a watcher's unread history from CompactPhysically. A synced watcher gets a pin when a key lock forces it to
// read history, so that a compaction cannot remove events that it would have received live. The pin is released when the
// watcher catches up, when its events would have overflowed its queue, or when it lags through two compactions, which indicates a slow client.
type historyPin struct {
	// epoch is the pinned epoch, compact its compaction revision, and base the revision of its newest compacted change.
	epoch         *epoch
	compact, base int64
	// compacted is set once the watcher has lagged through one compaction. The next compaction releases the pin.
	compacted bool
}

// pinHistoryLocked gives the watcher a historyPin on st, the newest state. The watcher must have been up to date in st
// or earlier. If st has compacted changes that are still unread, the old pin is renewed instead. hub.mu must be held.
func (w *watcher) pinHistoryLocked(st *state) {
	if w.pin != nil && w.next <= st.base {
		w.pin.compacted = false
		return
	}
	st.epoch.pins.Add(1)
	w.unpinHistoryLocked()
	w.pin = &historyPin{epoch: st.epoch, compact: st.compact, base: st.base}
}

// unpinHistoryLocked releases the watcher's historyPin, if it has one. hub.mu must be held.
func (w *watcher) unpinHistoryLocked() {
	if w.pin != nil {
		w.pin.epoch.pins.Add(-1)
		w.pin = nil
	}
}

// expirePinsLocked runs at each compaction. It releases the history pins of watchers that have now lagged through two
// compactions. Parked watchers cannot read, so they keep theirs. h.mu must be held.
func (h *hub) expirePinsLocked() {
	for g := range h.groups {
		for _, w := range g.watchers {
			switch {
			case w.pin == nil, w.state == watcherParked:
			case w.pin.compacted:
				w.unpinHistoryLocked()
			default:
				w.pin.compacted = true
			}
		}
	}
}

// markBytes is the size of the events for which one of a batch's keys stands, in an estimate of a watcher's share of that batch.
const markBytes = maxPacedBytes / 4

// unpinOverflowedLocked releases the history pins of watchers whose events in w's batch exceed a queue. They would not have received those
// live either. Watchers read such a batch in turn, so their pins would delay physical compaction for long. h.mu must be held.
func (h *hub) unpinOverflowedLocked(w *Writer) {
	withPrev := w.marks(true)
	if len(withPrev)*markBytes <= maxPacedBytes {
		return
	}
	plain := w.marks(false)
	for g := range h.groups {
		for _, pinned := range g.watchers {
			if pinned.pin != nil && pinned.share(plain, withPrev) > maxPacedBytes {
				pinned.unpinHistoryLocked()
			}
		}
	}
}

// marks returns one changed key for each markBytes of the batch's events, with or without their previous versions.
func (w *Writer) marks(prev bool) (marks [][]byte) {
	bytes := 0
	for i := range w.pending.changes {
		e := liveEvent{c: &w.pending.changes[i]}
		for bytes += e.bytes(prev); bytes >= markBytes; bytes -= markBytes {
			marks = append(marks, e.c.it.key())
		}
	}
	return marks
}

// share estimates the bytes of the watcher's events in a batch, from the batch's marks without and with previous versions.
func (w *watcher) share(marks, withPrev [][]byte) (bytes int) {
	if w.opts.PrevKV {
		marks = withPrev
	}
	for _, key := range marks {
		if w.span.Contains(key) {
			bytes += markBytes
		}
	}
	return bytes
}

// watching returns the synced watchers of keys in set, possibly with duplicates. h.mu must be held.
func (h *hub) watching(set keys.Set) (watchers []*watcherSet) {
	for _, span := range set {
		if span.IsPoint() {
			if s := h.points[string(span.Start)]; s != nil {
				watchers = append(watchers, s)
			}
		} else {
			for key, s := range h.points {
				if span.Contains([]byte(key)) {
					watchers = append(watchers, s)
				}
			}
		}
		h.ranges.Visit(interval(span), func(v *adt.IntervalValue) bool {
			if s, ok := v.Val.(*watcherSet); ok {
				watchers = append(watchers, s)
			}
			return true
		})
	}
	return watchers
}

// nextKeyLockChange returns a channel that is closed at the next change of the key locks.
func (h *hub) nextKeyLockChange() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.keyLocksChanged == nil {
		h.keyLocksChanged = make(chan struct{})
	}
	return h.keyLocksChanged
}

// wakeKeyLockWaitersLocked wakes the callers of Group.Held and Store.AwaitKeyLocks. h.mu must be held.
func (h *hub) wakeKeyLockWaitersLocked() {
	for g := range h.awaitingKeyLocks {
		g.signal()
	}
	clear(h.awaitingKeyLocks)
	if h.keyLocksChanged != nil {
		close(h.keyLocksChanged)
		h.keyLocksChanged = nil
	}
}

// unparkLocked resumes the parked watchers that have more history to read in st, the newly published state, or whose
// keys are no longer locked. h.mu must be held.
func (h *hub) unparkLocked(st *state) {
	for w := range h.parked {
		if w.next <= st.readable(w.span) || !st.keyLocks.anyExclusive(w.span) {
			w.lagLocked(w.next)
		}
	}
}

// unparkIfAdvancedLocked resumes parked watchers if the resolved revision has advanced although no key lock changed. A lock's
// bound can be above the old resolved revision, and watchers must receive all changes up to that bound. h.mu must be held.
func (h *hub) unparkIfAdvancedLocked(old, st *state) {
	if len(h.parked) == 0 || st.resolved == old.resolved {
		return
	}
	if st.keyLocks.anyResolvedAbove(old.resolved) {
		h.unparkLocked(st)
	}
}
