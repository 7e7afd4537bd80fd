package mvcc

import (
	"github.com/latchkey-db/latchkey/internal/base/invariant"
	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// Group holds the watchers of one client stream. The goroutine that serves the stream waits for Ready, and then calls
// Poll until it returns false. Only that goroutine may use Ready and Poll; other methods are safe for concurrent use.
type Group struct {
	s *Store
	// notify is called, with hub.mu held, when Poll may have a batch.
	notify func()
	// wake is Ready's channel, with capacity 1. It is nil if the caller supplied notify.
	wake chan struct{}
	// pacer and cache are nil unless Pace was called.
	pacer Pacer
	cache *HistoryCache

	// hub.mu guards all below.

	watchers map[int64]*watcher
	// ready is the round-robin queue of watchers with queued events or history to read.
	ready []*watcher
	// In a paced group, untried holds the lagging watchers that await a quick read of history by Poll. backlog holds those
	// for which the quick read was not enough; the pacer reads their history.
	untried, backlog []*watcher
	// quickReads counts Poll's recent quick reads, up to maxQuickReads. deferred counts the watchers whose history the
	// pacer reads, and unread the batches from those reads that Poll has not returned yet.
	quickReads, deferred, unread int
	// scheduled is set while a call of step is pending or running. err is its storage error, which Poll returns.
	scheduled bool
	err       error
	// lagging has all lagging watchers.
	lagging map[*watcher]struct{}
	// behind counts the watchers that may have undelivered events.
	behind int
	// future holds the watchers whose start revision was still in the future at the last check.
	future map[*watcher]struct{}
	closed bool
}

// NewGroup returns a group without watchers.
func (s *Store) NewGroup() *Group {
	wake := make(chan struct{}, 1)
	g := s.NewNotifyingGroup(func() {
		select {
		case wake <- struct{}{}:
		default:
		}
	})
	g.wake = wake
	return g
}

// NewNotifyingGroup returns a group without watchers that calls notify instead of
// making Ready readable. notify must neither block nor call the store.
func (s *Store) NewNotifyingGroup(notify func()) *Group {
	g := &Group{s: s, notify: notify, watchers: make(map[int64]*watcher)}
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	s.hub.groups[g] = struct{}{}
	return g
}

// Add starts a watcher with an ID that is unused in the group. It returns the registration revision, which is the
// resolved revision of the watched keys, or o.After if that is higher and o.Start is 0. The watcher receives every
// event from o.Start on. If o.Start is 0, it starts after the registration revision and needs no history. The caller
// should reject a negative o.Start, which Add treats as 1. Add does nothing if the group is closed.
func (g *Group) Add(id int64, o WatchOptions) (rev int64) {
	h := &g.s.hub
	w := &watcher{group: g, id: id, opts: o, span: keys.FromRange(o.Key, o.End), point: len(o.End) == 0}
	h.mu.Lock()
	defer h.mu.Unlock()
	st := g.s.state.Load()
	resolved := st.resolvedOf(w.span)
	rev = resolved
	w.next = max(o.Start, 1)
	if o.Start == 0 {
		rev = max(o.After, resolved)
		w.next = rev + 1
	}
	if o.Resume > 0 {
		w.next = o.Resume
	}
	if g.closed {
		return rev
	}
	if g.watchers[id] != nil {
		invariant.Violated("watcher id %d is taken", id)
	}
	g.watchers[id] = w
	if w.next <= resolved {
		w.lagLocked(w.next)
		return rev
	}
	if o.Start > 0 {
		if g.future == nil {
			g.future = make(map[*watcher]struct{})
		}
		g.future[w] = struct{}{}
	}
	w.syncOrParkLocked(st)
	return rev
}

// Remove cancels a watcher and reports whether it existed. A concurrent Poll may still return a batch for it.
func (g *Group) Remove(id int64) bool {
	h := &g.s.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	w := g.watchers[id]
	if w == nil {
		return false
	}
	g.removeLocked(w)
	return true
}

// removeLocked removes w from the hub and the group, and drops its queued events. hub.mu must be held.
func (g *Group) removeLocked(w *watcher) {
	if w.set != nil {
		g.s.hub.removeLocked(w)
	}
	w.setStateLocked(watcherRemoved)
	w.removed.Store(true)
	if w.deferred {
		g.pacer.Recheck()
	}
	w.deferLocked(false)
	for i := range w.queue {
		w.unqueueLocked(&w.queue[i])
	}
	w.queue = nil
	if w.behind {
		g.behind--
	}
	delete(g.future, w)
	delete(g.watchers, w.id)
}

// Close removes all watchers and unregisters the group from the store.
func (g *Group) Close() {
	h := &g.s.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	g.closed = true
	for _, w := range g.watchers {
		g.removeLocked(w)
	}
	g.ready, g.untried, g.backlog = nil, nil, nil
	delete(h.groups, g)
	delete(h.awaiting, g)
	delete(h.awaitingKeyLocks, g)
}

// Ready returns a channel that is signaled when Poll may have a batch. One signal covers any number of batches.
func (g *Group) Ready() <-chan struct{} { return g.wake }

func (g *Group) signal() { g.notify() }

// resolvedLocked returns the revision that is resolved for all keys that the group watches. hub.mu must be held.
func (g *Group) resolvedLocked() int64 {
	st := g.s.state.Load()
	rev := st.resolved
	if st.keyLocks.len() > 0 {
		for _, w := range g.watchers {
			rev = min(rev, st.resolvedOf(w.span))
		}
	}
	return rev
}

// Await reports whether rev is resolved for all keys that the group watches. If not, it arranges a wake-up. The group
// remembers only the lowest awaited revision, so the wake-up can be early and the caller must then call Await again. In
// a paced group, Await also returns false until the lagging watchers have been polled.
func (g *Group) Await(rev int64) bool {
	h := &g.s.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	if !g.closed && g.deferred+g.unread+len(g.untried) > 0 {
		return false
	}
	if g.closed || g.resolvedLocked() >= rev && g.s.loaded() {
		return true
	}
	if lowest, ok := h.awaiting[g]; !ok || rev < lowest {
		h.awaiting[g] = rev
	}
	return false
}

// Held reports whether the store has any key locks, which may delay events and progress. If so, the group is woken at
// the next change of the key locks.
func (g *Group) Held() bool {
	h := &g.s.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	if g.closed || g.s.state.Load().keyLocks.len() == 0 {
		return false
	}
	h.awaitingKeyLocks[g] = struct{}{}
	return true
}

// Empty reports whether the group has no watchers.
func (g *Group) Empty() bool {
	g.s.hub.mu.Lock()
	defer g.s.hub.mu.Unlock()
	return len(g.watchers) == 0
}

// Progress returns the revision for a progress notification: the one that is resolved for all watched keys. ok is true
// if the group has watchers, none starts after that revision, and Poll has delivered all their events up to it.
func (g *Group) Progress() (rev int64, ok bool) {
	h := &g.s.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	rev = g.resolvedLocked()
	for w := range g.future {
		if w.opts.Start <= rev {
			delete(g.future, w)
		}
	}
	return rev, g.behind == 0 && len(g.future) == 0 && len(g.watchers) > 0 && g.s.loaded() && g.startedLocked(rev)
}

// startedLocked reports whether rev, the group's resolved revision, has reached the start of every watcher outside g.future.
// Only a key lock can make this false, by holding rev below the start of a watcher of other keys. hub.mu must be held.
func (g *Group) startedLocked(rev int64) bool {
	if g.s.state.Load().keyLocks.len() > 0 {
		for _, w := range g.watchers {
			if w.opts.Start > rev {
				return false
			}
		}
	}
	return true
}

// ProgressOf is Progress for one watcher, regardless of the others in the group.
func (g *Group) ProgressOf(id int64) (rev int64, ok bool) {
	h := &g.s.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	st := g.s.state.Load()
	w := g.watchers[id]
	if w == nil {
		return st.resolved, false
	}
	rev = st.resolvedOf(w.span)
	return rev, !w.behind && w.opts.Start <= rev && g.s.loaded()
}

// Cursor returns the first revision that may have undelivered events for the watcher. It returns false if the watcher
// does not exist or a compaction has canceled it.
func (g *Group) Cursor(id int64) (rev int64, ok bool) {
	h := &g.s.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	w := g.watchers[id]
	if w == nil || w.state == watcherEnded {
		return 0, false
	}
	return w.cursorLocked(), true
}

// cursorLocked returns the first revision that may have undelivered events for the watcher. hub.mu must be held.
func (w *watcher) cursorLocked() int64 {
	switch {
	case len(w.queue) > 0:
		return w.queue[0].rev
	case w.state == watcherSynced:
		return max(w.min, w.group.s.state.Load().resolved+1)
	default:
		return w.next
	}
}

// loaded reports whether the published state matches Pebble, which is false between BeginReload and Reload.
func (s *Store) loaded() bool { return s.state.Load().generation == s.generation.Load() }
