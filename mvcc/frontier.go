package mvcc

// Frontier returns the revision up to which Poll has handed every watcher of the group all its events, and
// the watchers for which that is not so, each with its own such revision. Unlike Progress, it is not held
// back by one watcher that lags or whose keys are locked. It ignores watchers that a compaction has ended.
// ok is false while the store's content is being replaced. It must not run concurrently with Poll.
func (g *Group) Frontier() (rev int64, behind map[int64]int64, ok bool) {
	h := &g.s.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	st := g.s.state.Load()
	note := func(w *watcher) {
		if w.state == watcherRemoved || w.state == watcherEnded {
			return
		}
		at := st.resolvedOf(w.span)
		if w.behind {
			at = min(at, w.cursorLocked()-1)
		}
		if at < st.resolved {
			if behind == nil {
				behind = make(map[int64]int64)
			}
			behind[w.id] = at
		}
	}
	if st.keyLocks.len() > 0 {
		for _, w := range g.watchers {
			note(w)
		}
	} else {
		for _, w := range g.ready {
			note(w)
		}
		for _, w := range g.untried { // it may have been synced and have queued events since
			note(w)
		}
		for w := range g.lagging {
			note(w)
		}
	}
	return st.resolved, behind, g.s.loaded()
}
