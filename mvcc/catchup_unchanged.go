package mvcc

import (
	"context"
	"fmt"
)

// missedEventsLocked reports whether the compaction at revision compact may have removed an event that a lagging watcher has
// not read. st must retain the history from compact on. hub.mu must be held; it is released while history is read.
func (w *watcher) missedEventsLocked(st *state, compact int64) (bool, error) {
	if !w.point || !w.opts.SkipUnchanged {
		return true, nil
	}
	s, next := w.group.s, w.next
	r := s.readerOf(st)
	s.hub.mu.Unlock()
	unchanged, err := w.unchanged(&r, next, compact)
	s.hub.mu.Lock()
	if err != nil {
		return true, fmt.Errorf("read %q at %d: %w", w.opts.Key, compact, err)
	}
	return !unchanged, nil
}

// unchanged reports whether the watcher's key certainly has no wanted event in the revisions [from, compact]. Only a key that
// exists at compact can show that, because compaction leaves no trace of a key that was created and deleted.
func (w *watcher) unchanged(r *reader, from, compact int64) (unchanged bool, _ error) {
	predates := func(h *header) bool { return !h.dead && (h.mod < from || w.opts.NoPut && h.create < from) }
	if it := r.get(w.span.Start); it != nil && predates(&it.header) {
		return true, nil
	}
	err := r.eachPastOrDead(context.Background(), w.span, compact, func(v *version) bool {
		unchanged = predates(&v.header)
		return false
	})
	return unchanged, err
}
