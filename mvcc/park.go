package mvcc

import (
	"go.etcd.io/etcd/pkg/v3/adt"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// unsyncLocked switches the synced watchers of set, which the batch being published has locked exclusively, to reading
// history. Live events could be out of order, because the transaction may commit below changes that are applied before
// it. The watchers resume after the resolved revision of st, the previous state. h.mu must be held.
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

// historyPin keeps Sweep from removing history for a watcher that was up to date until a key lock made it read history.
// A compaction must not cost it events that it would otherwise have received live. The pin lasts until the watcher has
// caught up, or until the second compaction since it had history to read, which shows that its client is slow.
type historyPin struct {
	// epoch is the pinned epoch, compact its compaction revision, and base the revision of its newest compacted change.
	epoch         *epoch
	compact, base int64
	// compacted is set by the first compaction since the watcher had history to read.
	compacted bool
}

// pinHistoryLocked pins the history of st, the newest state, for a watcher that was up to date in st or an earlier
// state. If the watcher still needs history that st has compacted, it renews its old pin instead. hub.mu must be held.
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

// wakeKeyLockWaitersLocked wakes the callers of Group.Held and Store.AwaitSettled. h.mu must be held.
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

// unparkIfAdvancedLocked is unparkLocked for a batch that changed no key lock. A lock's bound can be above the resolved
// revision, and parked watchers must receive other commands' changes up to that bound. h.mu must be held.
func (h *hub) unparkIfAdvancedLocked(old, st *state) {
	if len(h.parked) == 0 || st.resolved == old.resolved {
		return
	}
	if st.keyLocks.anyResolvedAbove(old.resolved) {
		h.unparkLocked(st)
	}
}
