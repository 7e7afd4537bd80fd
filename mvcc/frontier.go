package mvcc

// Frontier returns the revision up to which Poll has delivered all events, except to the watchers in behind, which maps
// their IDs to their own such revisions. Unlike Progress, it is not held back by a watcher that lags or whose keys are
// locked. It ignores watchers that a compaction has canceled. ok is false during a reload. Frontier must not run
// concurrently with Poll.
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
		// These watchers await a quick read, but may have caught up and queued live events, so g.lagging can miss them.
		for _, w := range g.untried {
			note(w)
		}
		for w := range g.lagging {
			note(w)
		}
	}
	return st.resolved, behind, g.s.loaded()
}
