package router

import (
	"math"
	"slices"
)

// Most shards of a wide watch have no event at a given revision. A merged watcher therefore polls only its active
// sub-watchers. The others are quiet: they have nothing buffered or queued, and receive live events from a local replica.
// The store notifies a quiet sub-watcher before it resolves a revision that affects it. Without a notification, its
// progress is thus the shard's own, which all watchers of the node share. See docs/design/watches.md#several-shards.

// noteWokenLocked records a notification of the sub-watcher's feed. WatchGroup.mu must be held.
func (m *mergedWatcher) noteWokenLocked(p *subWatcher) {
	if !p.woken {
		p.woken = true
		m.woken = append(m.woken, p)
	}
}

// activate makes the notified sub-watchers active.
func (m *mergedWatcher) activate() {
	m.g.mu.Lock()
	defer m.g.mu.Unlock()
	for _, p := range m.woken {
		p.woken = false
		if m.quiet[p.index] != nil {
			m.quiet[p.index], m.active = nil, append(m.active, p)
		}
	}
	m.woken = m.woken[:0]
}

// deactivate makes active sub-watchers quiet if possible. Those with empty buffers must have been polled since activate.
func (m *mergedWatcher) deactivate() {
	m.active = slices.DeleteFunc(m.active, func(p *subWatcher) bool {
		d := p.feed.d.replica()
		// A key lock holds a parked watcher below the shard's resolved revision.
		if len(p.buffered) > 0 || d == nil || d.HeldFrom(p.span) != math.MaxInt64 || !p.noteDispatched(d) {
			return false
		}
		m.quiet[p.index] = d
		return true
	})
}

// noteDispatched raises d.dispatched to the sub-watcher's progress. It returns false if the sub-watcher reports none.
func (p *subWatcher) noteDispatched(d *localShard) bool {
	rev, ok := p.feed.group.ProgressOf(subWatcherID)
	if ok {
		raiseTo(&d.dispatched, rev)
	}
	return ok
}

// quietUpTo returns the highest revision, at most limit, up to which the quiet sub-watchers have no events. That holds
// only for those that are still quiet after a later call of activate.
func (m *mergedWatcher) quietUpTo(limit int64) int64 {
	for i, d := range m.quiet {
		if d == nil || d.dispatched.Load() >= limit {
			continue
		}
		if d.dispatched.Load() < d.Resolved() {
			m.subWatchers[i].noteDispatched(d)
		}
		limit = min(limit, d.dispatched.Load())
	}
	return limit
}
