package router

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
)

// closeInterval is the minimum time between two requests to close a revision on one shard. Callers in between share the
// next request.
const closeInterval = 2 * time.Millisecond

// revisionCloser asks leaders to close the revisions that watchers of local replicas wait for. Without it, an idle
// shard would stall a watcher of several shards. It sends one request per node for all shards that the node leads. Its
// goroutine runs only while there is work.
type revisionCloser struct {
	r *Router
	// work wakes the goroutine. It buffers one signal.
	work chan struct{}
	// lastGap is when the node last could not close a revision locally (watch_local.go), or nil.
	lastGap atomic.Pointer[time.Time]

	mu sync.Mutex
	// wants has each shard's pending target, and running is set while the goroutine runs; protected by mu.
	wants   map[*localShard]*closeTarget
	running bool
	// merged counts the sub-watchers of merged watchers on each shard; protected by mu.
	merged map[*localShard]int
}

// closeTarget is the revision to close on one shard. It is protected by revisionCloser.mu.
type closeTarget struct {
	rev int64
	// lastSent is the time of the latest request, and inFlight is set until that completes.
	lastSent time.Time
	inFlight bool
	// resolved is the shard's resolved revision, and advanced is when the closer first saw that value.
	resolved int64
	advanced time.Time
}

// closeBatch is one request: the shards that a node leads, and the revision to close on them.
type closeBatch struct {
	rev    int64
	shards []*localShard
	// finish takes each shard's outcome.
	finish func(*localShard, error)
}

func newRevisionCloser(r *Router) *revisionCloser {
	return &revisionCloser{r: r, work: make(chan struct{}, 1), wants: make(map[*localShard]*closeTarget), merged: make(map[*localShard]int)}
}

// watch adds delta to a shard's count of sub-watchers. It ignores remote shards.
func (c *revisionCloser) watch(s dataShard, delta int) {
	d := s.replica()
	if d == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.merged[d] += delta
	if c.merged[d] == 0 {
		delete(c.merged, d)
	}
}

// RevisionsAssigned reports that a shard was allocated rev for a write. If the shard has merged watchers, the other shards with
// merged watchers close rev while the write replicates, which lowers the event's latency. They need not if the node
// expects to close rev locally.
func (r *Router) RevisionsAssigned(shardID uint64, rev int64) {
	if d := r.routes().replicaOf(shardID); d != nil && !r.revisionCloser.expectsNoGap() {
		r.revisionCloser.closeAhead(d, rev)
	}
}

func (c *revisionCloser) closeAhead(writes *localShard, rev int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.merged[writes] == 0 {
		return
	}
	for d := range c.merged {
		if d != writes && d.Resolved() < rev {
			c.wantLocked(d, rev)
		}
	}
}

// want asks, without waiting, to close an allocated revision for all keys of d. The store wakes its watchers afterwards.
func (c *revisionCloser) want(d *localShard, rev int64) {
	c.resolveLocally(d)
	if d.Resolved() >= rev {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wantLocked(d, rev)
}

// wantLocked requests, without waiting, that rev be closed on d. c.mu must be held.
func (c *revisionCloser) wantLocked(d *localShard, rev int64) {
	if !c.running && c.r.background(c.run) != nil {
		return // the router is closed
	}
	c.running = true
	w := c.wants[d]
	if w == nil {
		w = &closeTarget{}
		c.wants[d] = w
		c.wake()
	}
	w.rev = max(w.rev, rev)
}

func (c *revisionCloser) wake() {
	select {
	case c.work <- struct{}{}:
	default:
	}
}

// run sends requests, and retries failed ones, until every shard has resolved its target.
func (c *revisionCloser) run(ctx context.Context) {
	pause := time.NewTimer(closeInterval)
	defer pause.Stop()
	for {
		select {
		case <-c.work:
		case <-pause.C:
		case <-ctx.Done():
		}
		c.resolveWanted()
		calls, done := c.due(ctx)
		if done {
			return
		}
		for node, a := range calls {
			if c.r.background(func(ctx context.Context) { c.send(ctx, node, a) }) != nil {
				return
			}
		}
		pause.Reset(closeInterval)
	}
}

// due returns the requests to send now, by leader node. Node 0 stands for a local or unknown leader. done means that no
// target is left.
func (c *revisionCloser) due(ctx context.Context) (calls map[uint64]*closeBatch, done bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ctx.Err() != nil {
		clear(c.wants)
	}
	now, rt, mayWait := time.Now(), c.r.routes(), c.expectsNoGap()
	calls = make(map[uint64]*closeBatch)
	for d, w := range c.wants {
		if resolved := d.Resolved(); resolved != w.resolved {
			w.resolved, w.advanced = resolved, now
		}
		switch {
		case w.inFlight:
		case w.resolved >= w.rev, rt.shards[d.ShardID()] != d:
			delete(c.wants, d)
		case mayWait && now.Sub(w.advanced) < closeInterval:
		case now.Sub(w.lastSent) >= closeInterval:
			w.inFlight, w.lastSent = true, now
			node := c.r.remoteLeaderNode(d)
			a := calls[node]
			if a == nil {
				a = &closeBatch{finish: c.finish}
				calls[node] = a
			}
			a.rev = max(a.rev, w.rev)
			a.shards = append(a.shards, d)
		}
	}
	if len(c.wants) == 0 {
		c.running = false
	}
	return calls, !c.running
}

// remoteLeaderNode returns the node that leads d, or 0 if that is this node or unknown.
func (r *Router) remoteLeaderNode(d *localShard) uint64 {
	if r.sharedBarriers(d) == nil {
		return 0
	}
	return r.leaders.At(d.ShardID())
}

// send sends a batch to one node. Shards that the node did not close are retried individually.
func (c *revisionCloser) send(ctx context.Context, node uint64, a *closeBatch) {
	if node == 0 {
		c.closeLocal(ctx, a)
		return
	}
	indexes := c.closeRemote(ctx, node, a)
	for _, d := range a.shards {
		index, ok := indexes[d.ShardID()]
		if ok && d.Applied() >= index {
			d.Resolve(a.rev)
			a.finish(d, nil)
			continue
		}
		finish := func(ctx context.Context) {
			if !ok {
				a.finish(d, c.r.closeRevision(ctx, d, a.rev, nil))
				return
			}
			ctx, cancel := c.r.bounded(ctx)
			defer cancel()
			err := d.AwaitApplied(ctx, index)
			if err == nil {
				d.Resolve(a.rev)
			}
			a.finish(d, err)
		}
		if c.r.background(finish) != nil {
			return
		}
	}
}

// closeLocal closes the revision on the shards that this node leads. The batch's other shards, whose leader has changed
// or is unknown, are retried individually.
func (c *revisionCloser) closeLocal(ctx context.Context, a *closeBatch) {
	ctx, cancel := c.r.bounded(ctx)
	defer cancel()
	of := make(map[*shard.Data]*localShard, len(a.shards))
	replicas := make([]*shard.Data, len(a.shards))
	for i, d := range a.shards {
		of[d.Data], replicas[i] = d, d.Data
	}
	shard.CloseRevisionOnEach(ctx, a.rev, replicas, func(replica *shard.Data, _ uint64, err error) {
		d := of[replica]
		if err == nil {
			// Raise the resolved revision explicitly, because CloseRevisionOnEach does not do so for a frozen shard.
			d.Resolve(a.rev)
			a.finish(d, nil)
			return
		}
		alone := func(ctx context.Context) { a.finish(d, c.r.closeRevision(ctx, d, a.rev, nil)) }
		if errors.Is(err, raft.ErrStopped) || c.r.background(alone) != nil {
			a.finish(d, err)
		}
	})
}

// closeRemote sends a batch to another node, and returns the log index to await for each shard that it closed. A new
// leader of any of the shards cancels the request, because a stalled node would never respond.
func (c *revisionCloser) closeRemote(ctx context.Context, node uint64, a *closeBatch) map[uint64]uint64 {
	ctx, cancel := c.r.bounded(ctx)
	defer cancel()
	ids := make([]uint64, 0, len(a.shards))
	var unhook []func() bool
	defer func() {
		for _, stop := range unhook {
			stop()
		}
	}()
	for _, d := range a.shards {
		ids = append(ids, d.ShardID())
		_, over := d.LeaderOfTerm()
		unhook = append(unhook, context.AfterFunc(over, cancel))
	}
	indexes, err := c.r.leaders.CloseRevision(ctx, node, a.rev, ids)
	if err != nil {
		return nil // the caller then retries each shard individually
	}
	return indexes
}

// finish ends a shard's request, and drops its target if that is resolved or the shard has stopped.
func (c *revisionCloser) finish(d *localShard, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w := c.wants[d]; w != nil {
		w.inFlight = false
		if errors.Is(err, raft.ErrStopped) || d.Resolved() >= w.rev {
			delete(c.wants, d)
		}
	}
	c.wake()
}
