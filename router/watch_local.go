package router

import (
	"maps"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/shard"
)

// A node that has applied every revision up to H, on whichever shard, closes H without a message. See
// docs/design/revisions.md#closing-a-revision-locally.

// gapMemory is how long the node asks the leaders without delay after it has met a gap in the revisions.
const gapMemory = time.Second

// Published records the revisions that a local replica has applied.
func (r *Router) Published(p shard.Published) {
	rt := r.current.Load()
	if rt == nil || rt.partial() {
		return
	}
	if d := rt.replicaOf(p.ShardID); d == nil || d.Store != p.Store {
		return
	}
	rt.published.Add(time.Now(), p.Confined...)
	if p.CrossShard {
		r.revisionCloser.metGap()
	}
	r.revisionCloser.wake()
}

func (c *revisionCloser) metGap() { c.lastGap.Store(new(time.Now())) }

// expectsNoGap reports whether missing revisions are probably about to apply here, so that the leaders need not be asked.
func (c *revisionCloser) expectsNoGap() bool {
	last := c.lastGap.Load()
	return (last == nil || time.Since(*last) > gapMemory) && !c.r.routes().partial()
}

// resolveLocally raises d's resolved revision as far as the node's own replicas allow. c.mu must not be held, because
// the store may be busy.
func (c *revisionCloser) resolveLocally(d *localShard) {
	rt := c.r.routes()
	if rt.replicaOf(d.ShardID()) != d {
		return
	}
	if since := d.ResolveWithin(rt.published); !since.IsZero() && time.Since(since) >= closeInterval {
		c.metGap()
	}
}

// resolveWanted runs resolveLocally for every shard that has a target.
func (c *revisionCloser) resolveWanted() {
	c.mu.Lock()
	wanted := slices.Collect(maps.Keys(c.wants))
	c.mu.Unlock()
	for _, d := range wanted {
		c.resolveLocally(d)
	}
}
