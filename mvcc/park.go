package mvcc

import (
	"go.etcd.io/etcd/pkg/v3/adt"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// unsyncLocked makes the synced watchers of keys in set, which a batch that is being
// published has held exclusively, read history: a change to them may come in below others
// that watchers would be offered before it. They have been served up to what st, the state before,
// has resolved. h.mu must be held.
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

// historyPin is what Sweep leaves of history for a watcher that has had everything when a hold made
// it read history: a compaction that comes before it has read on must not take what it would have been offered.
// It is left until the watcher has caught up, or until the second compaction since it could read
// something: then its client is slow.
type historyPin struct {
	// epoch is pinned, and compact and base are those of a state of it.
	epoch         *epoch
	compact, base int64
	// compacted says that a compaction has come since the watcher could read something.
	compacted bool
}

// pinHistoryLocked keeps history for the watcher, which has had all that could be read in st, the newest state, or in one
// before: what has been kept, if it has still to read what may be compacted in st, else from st on. hub.mu must be held.
func (w *watcher) pinHistoryLocked(st *state) {
	if w.pin != nil && w.next <= st.base {
		w.pin.compacted = false
		return
	}
	st.epoch.pins.Add(1)
	w.unpinHistoryLocked()
	w.pin = &historyPin{epoch: st.epoch, compact: st.compact, base: st.base}
}

// unpinHistoryLocked ends what keepLocked began. hub.mu must be held.
func (w *watcher) unpinHistoryLocked() {
	if w.pin != nil {
		w.pin.epoch.pins.Add(-1)
		w.pin = nil
	}
}

// expirePinsLocked lets go of the history that is kept for watchers which could have read it before a compaction and
// before the one that has just come. h.mu must be held.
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

// watching returns the synced watchers of keys in set. A set of watchers may be there more
// than once. h.mu must be held.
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

// nextKeyLockChange returns what is closed when holds have changed.
func (h *hub) nextKeyLockChange() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.keyLocksChanged == nil {
		h.keyLocksChanged = make(chan struct{})
	}
	return h.keyLocksChanged
}

// wakeKeyLockWaitersLocked wakes those who wait for holds to change. h.mu must be held.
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

// unparkLocked has parked watchers read history that can read more in st, which has just
// been published. h.mu must be held.
func (h *hub) unparkLocked(st *state) {
	for w := range h.parked {
		if w.next <= st.readable(w.span) || !st.keyLocks.anyExclusive(w.span) {
			w.lagLocked(w.next)
		}
	}
}

// unparkIfAdvancedLocked is reviewLocked for a state with the holds of the one before, which comes with changes: where a hold is from a
// revision on that was not resolved yet, what others change up to there is for the parked watchers. h.mu must be held.
func (h *hub) unparkIfAdvancedLocked(old, st *state) {
	if len(h.parked) == 0 || st.resolved == old.resolved {
		return
	}
	if st.keyLocks.anyResolvedAbove(old.resolved) {
		h.unparkLocked(st)
	}
}
