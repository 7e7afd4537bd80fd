package router

import (
	"context"
	"math"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// cursor is a watcher's first undelivered revision for one span.
type cursor struct {
	span keys.Span
	rev  int64
}

// cursors has one cursor for each shard of a watcher. A single minimum for all shards could lie below a compaction
// although no event is missing.
type cursors []cursor

// of returns the revision from which to resume the keys of a span, or 0 for a new watcher.
func (c cursors) of(span keys.Span) int64 {
	if len(c) == 0 {
		return 0
	}
	rev := int64(math.MaxInt64)
	for _, at := range c {
		if len(c) == 1 || at.span.Overlaps(span) {
			rev = min(rev, at.rev)
		}
	}
	return rev
}

// follow moves the group to the current routing. A watcher with keys on a retired or moved shard discards its
// undelivered events and reopens at its cursors. The local replica of that shard need not have seen the freeze: the
// successors have its history.
func (g *WatchGroup) follow() {
	if g.rt != nil && !g.rt.outdated() {
		return
	}
	g.unfollow()
	g.rt = g.r.routes()
	g.unfollow = context.AfterFunc(g.rt.layout.Current, g.signal)
	retired := func(f *feed) bool { return g.rt.shards[f.d.ShardID()] != f.d }
	for id, w := range g.watches {
		var from cursors
		switch rollback := g.rt.layout.State.Cluster.Rollback.Revision; {
		case rollback > max(w.options.Compacted, 0) && (w.feed != nil || w.merged != nil):
			// After a rollback (docs/design/restore.md#fencing-tokens) the client's cache may be from another history, so it must relist.
			g.Remove(id)
			g.end(id, rollback)
			continue
		case w.feed != nil && retired(w.feed):
			if rev, ok := w.feed.group.Cursor(id); ok {
				from = cursors{{rev: rev}}
			}
		case w.merged != nil && slices.ContainsFunc(w.merged.subWatchers, func(p *subWatcher) bool { return retired(p.feed) }):
			from = w.merged.cursors()
			w.merged.close()
		default:
			continue
		}
		if from == nil {
			g.watches[id] = watcher{} // a compaction has ended it
			continue
		}
		g.open(id, g.partsOf(w.options), w.options, from)
	}
	for d, f := range g.shared {
		if retired(f) {
			f.group.Close()
			delete(g.shared, d)
		}
	}
}

// cursors returns the sub-watchers' cursors, or nil if a compaction has ended the watcher.
func (m *mergedWatcher) cursors() (from cursors) {
	for _, p := range m.subWatchers {
		rev, ok := p.feed.group.Cursor(subWatcherID)
		if !ok {
			return nil
		}
		if len(p.buffered) > 0 {
			rev = p.buffered[0].Kv.ModRevision
		}
		from = append(from, cursor{p.span, max(rev, m.after+1)})
	}
	return from
}
