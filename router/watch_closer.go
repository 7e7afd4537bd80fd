package router

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
)

// closeInterval is the shortest time between two promises of a shard. All who need one in
// between share the next.
const closeInterval = 2 * time.Millisecond

// revisionCloser has the leaders of shards promise revisions that somebody waits for in the
// shards' stores: those of watches over several shards, of which one is idle. What is
// wanted of all the shards that another node leads goes there in one call. A goroutine runs
// only while there is something to ask.
type revisionCloser struct {
	r *Router
	// work has room for one signal that there is more to ask.
	work chan struct{}

	mu sync.Mutex
	// wants are what is asked for by shard, and running says that a goroutine sees to them;
	// protected by mu.
	wants   map[*localShard]*closeTarget
	running bool
	// merged counts the pieces that watchers of several shards have in each; protected by mu.
	merged map[*localShard]int
}

// closeTarget is what is asked of one shard. It is protected by the promiser's mu.
type closeTarget struct {
	rev int64
	// lastSent is when it was asked for last, and asking says that the answer is not there yet.
	lastSent time.Time
	inFlight bool
}

// closeBatch is one call: the shards that one node leads and the revision that they are to
// promise.
type closeBatch struct {
	rev    int64
	shards []*localShard
}

func newRevisionCloser(r *Router) *revisionCloser {
	return &revisionCloser{r: r, work: make(chan struct{}, 1), wants: make(map[*localShard]*closeTarget), merged: make(map[*localShard]int)}
}

// watch adds to the pieces in a shard, or takes from them.
func (c *revisionCloser) watch(s dataShard, delta int) {
	d := s.replica()
	if d == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.merged[d] += delta; c.merged[d] == 0 {
		delete(c.merged, d)
	}
}

// Numbered has the shards of which there are pieces promise a revision that another one with
// pieces is about to write, so that they do so while it is being written.
func (r *Router) Numbered(shardID uint64, rev int64) {
	if d := r.routes().replicaOf(shardID); d != nil {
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

// want asks for a promise of all keys of d up to rev, a revision that was issued. The
// store of d tells when it has it.
func (c *revisionCloser) want(d *localShard, rev int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wantLocked(d, rev)
}

// wantLocked is want; c.mu must be held.
func (c *revisionCloser) wantLocked(d *localShard, rev int64) {
	if !c.running && c.r.running.run(c.run) != nil {
		return // nobody waits any more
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

// run asks until the stores have what is wanted. What can't be had is asked for again.
func (c *revisionCloser) run(ctx context.Context) {
	pause := time.NewTimer(closeInterval)
	defer pause.Stop()
	for {
		select {
		case <-c.work:
		case <-pause.C:
		case <-ctx.Done():
		}
		calls, done := c.due(ctx)
		if done {
			return
		}
		for node, a := range calls {
			if c.r.running.run(func(ctx context.Context) { c.send(ctx, node, a) }) != nil {
				return
			}
		}
		pause.Reset(closeInterval)
	}
}

// due returns what is to be asked of each node now; 0 stands for this one and for those
// that are not known. done says that nothing is wanted any more.
func (c *revisionCloser) due(ctx context.Context) (calls map[uint64]*closeBatch, done bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ctx.Err() != nil {
		clear(c.wants)
	}
	now, rt := time.Now(), c.r.routes()
	calls = make(map[uint64]*closeBatch)
	for d, w := range c.wants {
		switch {
		case w.inFlight:
		case d.Resolved() >= w.rev, rt.shards[d.ShardID()] != d:
			delete(c.wants, d)
		case now.Sub(w.lastSent) >= closeInterval:
			w.inFlight, w.lastSent = true, now
			node := c.r.remoteLeaderNode(d)
			a := calls[node]
			if a == nil {
				a = &closeBatch{}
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

// remoteLeaderNode returns the other node that leads a shard, 0 where there is none.
func (r *Router) remoteLeaderNode(d *localShard) uint64 {
	if r.sharedBarriers(d) == nil {
		return 0
	}
	return r.leaders.At(d.ShardID())
}

// send asks one node once, and each shard by itself that it did not promise in time.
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
			c.finish(d, nil)
			continue
		}
		finish := func(ctx context.Context) {
			if !ok {
				c.finish(d, c.r.closeRevision(ctx, d, a.rev, nil))
				return
			}
			ctx, cancel := c.r.bounded(ctx)
			defer cancel()
			err := d.AwaitApplied(ctx, index)
			if err == nil {
				d.Resolve(a.rev)
			}
			c.finish(d, err)
		}
		if c.r.running.run(finish) != nil {
			return
		}
	}
}

// closeLocal has the shards promise that this node leads, which tell their stores. Where it leads
// no more, or there is no leader, the shard is asked by itself.
func (c *revisionCloser) closeLocal(ctx context.Context, a *closeBatch) {
	ctx, cancel := c.r.bounded(ctx)
	defer cancel()
	of := make(map[*shard.Data]*localShard, len(a.shards))
	replicas := make([]*shard.Data, len(a.shards))
	for i, d := range a.shards {
		of[d.Data], replicas[i] = d, d.Data
	}
	shard.PromiseEach(ctx, a.rev, replicas, func(replica *shard.Data, _ uint64, err error) {
		d := of[replica]
		if err == nil {
			d.Resolve(a.rev) // the store was not told if the shard was frozen when it first closed the revision
			c.finish(d, nil)
			return
		}
		alone := func(ctx context.Context) { c.finish(d, c.r.closeRevision(ctx, d, a.rev, nil)) }
		if errors.Is(err, raft.ErrStopped) || c.r.running.run(alone) != nil {
			c.finish(d, err)
		}
	})
}

// closeRemote makes one call for several shards. It is given up when one of them has a later
// leader, since a node that stands still answers nothing.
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
	indexes, err := c.r.leaders.Promise(ctx, node, a.rev, ids)
	if err != nil {
		return nil // each is asked by itself
	}
	return indexes
}

// finish notes that a shard may be asked again, unless it has stopped.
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
