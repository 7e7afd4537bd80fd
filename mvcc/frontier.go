package mvcc

// Frontier returns the revision up to which Poll has delivered all events. Unlike in Progress, watchers that lag or
// whose keys are locked do not lower the result: behind maps their IDs to the revisions that they have reached. Watchers
// canceled by a compaction are ignored. ok is false during a reload. Frontier must not run concurrently with Poll.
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
		// A watcher may catch up and queue live events while it is listed in g.untried. It is then in neither g.ready nor g.lagging.
		for _, w := range g.untried {
			note(w)
		}
		for w := range g.lagging {
			note(w)
		}
	}
	return st.resolved, behind, g.s.loaded()
}
