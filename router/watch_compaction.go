package router

import (
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/system"
)

// maySkipUnchanged reports whether a new watcher may pass compactions that have removed none of its events. That excludes a start
// before a restore or a rollback: the key looks unchanged there, but the client may have seen changes that the cluster has lost.
func maySkipUnchanged(o mvcc.WatchOptions, state *system.State) bool {
	return len(o.End) == 0 && (o.Start == 0 || o.Start >= max(state.Cluster.FirstRevision, state.Cluster.Rollback.Revision))
}

// startsCompacted reports whether a watcher's start revision was compacted when it was created.
func startsCompacted(o mvcc.WatchOptions) bool { return o.Start > 0 && o.Start < o.Compacted }

// endIfChanged ends a watcher that started at a compacted revision, if its batch shows that the key has changed since. The
// outcome then does not depend on whether the shard has applied the compaction yet. If it returns true, the caller drops the batch.
func (g *WatchGroup) endIfChanged(b mvcc.WatchBatch) bool {
	o := g.watches[b.ID].options
	changed := b.CompactRev != 0 || len(b.Events) > 0 && b.Events[0].Kv.ModRevision <= o.Compacted
	if !startsCompacted(o) || !changed {
		return false
	}
	g.Remove(b.ID)
	g.end(b.ID, max(b.CompactRev, o.Compacted))
	return true
}

// end reports a compaction to a watcher that has no feed.
func (g *WatchGroup) end(id, compacted int64) {
	g.watches[id] = watcher{}
	g.ended = append(g.ended, mvcc.WatchBatch{ID: id, CompactRev: compacted})
	g.signal()
}
