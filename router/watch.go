package router

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/delivery"
	"github.com/latchkey-db/latchkey/internal/base/invariant"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/reports"
)

// WatchGroup manages the watchers of one client stream. A watcher within one shard runs in that shard's store. One that
// spans shards has a sub-watcher on each, whose events are merged by revision (watch_merge.go).
//
// It is not safe for concurrent use.
type WatchGroup struct {
	r *Router
	// stream is the client stream's flow control. It is set by Pace, and may be nil.
	stream *delivery.Stream
	// rt is the routing under which the watchers were opened. A newer routing wakes the group; unfollow cancels that wake-up.
	rt       *routing
	unfollow func() bool
	// wake is the channel of Ready. It buffers one signal.
	wake chan struct{}
	// shared has one feed per shard for all single-shard watchers.
	shared  map[dataShard]*feed
	watches map[int64]watcher
	// ended has the undelivered compaction notices of watchers without a feed.
	ended []mvcc.WatchBatch

	mu sync.Mutex
	// ready is a FIFO queue of the feeds that may have events; protected by mu.
	ready []*feed
}

// watcher records the source of one watcher's events.
type watcher struct {
	// feed is set for a single-shard watcher.
	feed *feed
	// merged is set for a watcher of several shards. Neither is set if a compaction kept the watcher from opening.
	merged *mergedWatcher
	// options are what the watcher was created with.
	options mvcc.WatchOptions
}

// feed is a group of watchers on one shard, local or remote.
type feed struct {
	g     *WatchGroup
	d     dataShard
	group shardWatchers
	// merged and sub are set if the feed serves one sub-watcher of a merged watcher, and nil for a shared feed.
	merged *mergedWatcher
	sub    *subWatcher
	// listed is set while the feed is in g.ready; protected by g.mu.
	listed bool
}

// Watchers is the methods of WatchGroup. The tests of higher layers replace them.
type Watchers interface {
	Add(id int64, o mvcc.WatchOptions) (rev int64)
	Remove(id int64) bool
	Ready() <-chan struct{}
	Poll() (mvcc.WatchBatch, bool, error)
	Pace(ctx context.Context)
	Progress() (rev int64, ok, later bool)
	ProgressOf(id int64) (rev int64, ok, later bool)
	Delivered(id, rev int64) bool
	Close()
}

// NewWatchGroup returns the watchers of one client stream or lock queue.
func (r *Router) NewWatchGroup() Watchers {
	return &WatchGroup{
		r: r, wake: make(chan struct{}, 1), unfollow: func() bool { return false },
		shared: make(map[dataShard]*feed), watches: make(map[int64]watcher),
	}
}

func (g *WatchGroup) newFeed(d dataShard, m *mergedWatcher, sub *subWatcher) *feed {
	f := &feed{g: g, d: d, merged: m, sub: sub}
	f.group = d.newWatchers(f.notify)
	if g.stream != nil {
		f.group.Pace(g.stream, &g.r.history)
	}
	return f
}

// notify puts the feed on the ready list. The store calls it with a lock held.
func (f *feed) notify() {
	f.g.mu.Lock()
	if !f.listed {
		f.listed = true
		f.g.ready = append(f.g.ready, f)
	}
	if f.sub != nil {
		f.merged.noteWokenLocked(f.sub)
	}
	f.g.mu.Unlock()
	f.g.signal()
}

func (g *WatchGroup) signal() {
	select {
	case g.wake <- struct{}{}:
	default:
	}
}

// next dequeues a ready feed, or returns nil.
func (g *WatchGroup) next() *feed {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.ready) == 0 {
		return nil
	}
	f := g.ready[0]
	g.ready[0] = nil
	g.ready = g.ready[1:]
	f.listed = false
	return f
}

// Ready returns a channel that signals when Poll may have a batch, or when a postponed Progress is worth retrying.
func (g *WatchGroup) Ready() <-chan struct{} { return g.wake }

// Add starts a watcher under an unused ID. It returns the revision for the "created" response, which is allocated and
// at least the shown revision. It cannot fail, because the map covers the whole keyspace before a node serves.
func (g *WatchGroup) Add(id int64, o mvcc.WatchOptions) (rev int64) {
	g.follow()
	parts := g.partsOf(o)
	now := max(g.r.shown.Load(), g.r.presentOf(parts))
	// A watcher without a start revision begins after this revision, or after a later one if its shards advance meanwhile.
	o.After = now
	state := g.r.system.State()
	o.Compacted, o.SkipUnchanged = state.Order.Compacted, maySkipUnchanged(o, state)
	if startsCompacted(o) && !o.SkipUnchanged {
		g.end(id, o.Compacted)
	} else {
		now = max(now, g.open(id, parts, o, nil))
	}
	raiseTo(&g.r.shown, now)
	return now
}

// presentOf returns the highest current revision of some shards. It asks remote shards concurrently.
func (r *Router) presentOf(parts []part) int64 {
	if len(parts) == 1 {
		return r.presentUnlessDown(parts[0].d)
	}
	var now atomic.Int64
	var wg sync.WaitGroup
	for _, p := range parts {
		if p.d.remote() != nil {
			wg.Go(func() { raiseTo(&now, r.presentUnlessDown(p.d)) })
		} else {
			raiseTo(&now, p.d.present())
		}
	}
	wg.Wait()
	return now.Load()
}

// presentUnlessDown returns d's current revision. For a remote shard whose leader has stopped reporting, it returns the
// last known revision, because a query could block and stall the stream's other watchers.
func (r *Router) presentUnlessDown(d dataShard) int64 {
	if d.replica() == nil && !hasLeader(d) {
		if report, ok := r.reports.Shard(d.ShardID()); ok && time.Since(report.At) > 2*reports.Interval {
			return max(d.Resolved(), d.Rev(), r.system.State().Order.Compacted)
		}
	}
	return d.present()
}

func (g *WatchGroup) partsOf(o mvcc.WatchOptions) []part {
	parts, err := g.rt.parts(keys.FromRange(o.Key, o.End))
	if err != nil {
		invariant.Violated("watch of [%q, %q): %v", o.Key, o.End, err)
	}
	return parts
}

// open starts a watcher on its shards, or resumes one from its cursors. It returns the revision of the
// registration.
func (g *WatchGroup) open(id int64, parts []part, o mvcc.WatchOptions, from cursors) int64 {
	if len(parts) > 1 {
		m, rev := g.newMerged(id, parts, o, from)
		g.watches[id] = watcher{merged: m, options: o}
		return rev
	}
	f := g.shared[parts[0].d]
	if f == nil {
		f = g.newFeed(parts[0].d, nil, nil)
		g.shared[parts[0].d] = f
	}
	g.watches[id] = watcher{feed: f, options: o}
	o.Resume = from.of(parts[0].span)
	return f.group.Add(id, o)
}

// Remove cancels a watcher and reports whether it existed. Poll returns no more of its events.
func (g *WatchGroup) Remove(id int64) bool {
	w, ok := g.watches[id]
	delete(g.watches, id)
	g.ended = slices.DeleteFunc(g.ended, func(b mvcc.WatchBatch) bool { return b.ID == id })
	switch {
	case w.feed != nil:
		w.feed.group.Remove(id)
	case w.merged != nil:
		w.merged.close()
	}
	return ok
}

// Close ends all watchers.
func (g *WatchGroup) Close() {
	g.unfollow()
	for id := range g.watches {
		g.Remove(id)
	}
	for _, f := range g.shared {
		f.group.Close()
	}
}

// Poll returns the next batch of any watcher, or false if none is ready. It blocks only on the disk, and an error is a
// storage failure.
func (g *WatchGroup) Poll() (mvcc.WatchBatch, bool, error) {
	g.follow()
	for {
		g.settle()
		if len(g.ended) > 0 {
			b := g.ended[0]
			g.ended = g.ended[1:]
			return b, true, nil
		}
		f := g.next()
		if f == nil {
			return mvcc.WatchBatch{}, false, nil
		}
		b, ok, err := f.poll()
		if err != nil {
			return b, false, err
		}
		if !ok {
			continue
		}
		f.notify() // there may be more
		if !g.endIfChanged(b) {
			raiseTo(&g.r.shown, b.Rev)
			return b, true, nil
		}
	}
}

func (f *feed) poll() (mvcc.WatchBatch, bool, error) {
	if f.merged == nil {
		return f.pollShard()
	}
	return f.merged.poll()
}

// pollShard returns the next batch of the feed's own shard.
func (f *feed) pollShard() (mvcc.WatchBatch, bool, error) {
	b, ok, err := f.group.Poll()
	if ok {
		f.noteAuthEpoch()
	}
	return b, ok, err
}

// noteAuthEpoch raises the node's known auth epoch to the shard's barrier. It must follow each read of events or
// progress, so that their receiver's permission is checked against every earlier auth change.
func (f *feed) noteAuthEpoch() { raiseTo(&f.g.r.authEpoch, int64(f.d.AuthBarrier().Epoch)) }

// Progress returns a revision, at least the shown one, up to which Poll has returned all events of all watchers. ok is
// false if the group is empty, or if a watcher lags, starts in the future or has ended. later means that the obstacle
// may be temporary, such as a key lock or an unresolved revision, and that Ready signals when to retry.
func (g *WatchGroup) Progress() (rev int64, ok, later bool) {
	g.follow()
	p := g.progress()
	for _, w := range g.watches {
		switch {
		case w.merged != nil:
			p.merged(w.merged)
		case w.feed == nil:
			p.never = true
		}
	}
	for _, f := range g.shared {
		if !f.group.Empty() {
			p.shared(f, f.group.Progress)
		}
	}
	return g.noteProgress(p.result(len(g.watches) > 0))
}

// ProgressOf is Progress of the watcher id alone.
func (g *WatchGroup) ProgressOf(id int64) (rev int64, ok, later bool) {
	return g.noteProgress(g.progressOf(id, g.progress()))
}

// Delivered reports whether Poll has returned all of a watcher's events up to an allocated revision. If not, Ready
// signals when to poll and ask again.
func (g *WatchGroup) Delivered(id, rev int64) bool {
	reached, ok, _ := g.progressOf(id, &progress{target: rev, rev: -1})
	return ok && reached >= rev
}

func (g *WatchGroup) progressOf(id int64, p *progress) (rev int64, ok, later bool) {
	g.follow()
	switch w := g.watches[id]; {
	case w.feed != nil:
		p.shared(w.feed, func() (int64, bool) { return w.feed.group.ProgressOf(id) })
	case w.merged != nil:
		p.merged(w.merged)
	default:
		p.never = true
	}
	return p.result(true)
}

// noteProgress raises the shown revision to that of a progress notification, and returns its arguments.
func (g *WatchGroup) noteProgress(rev int64, ok, later bool) (int64, bool, bool) {
	if ok {
		raiseTo(&g.r.shown, rev)
	}
	return rev, ok, later
}

// progress computes the minimum progress of some watchers.
type progress struct {
	// target is the lowest revision that the progress notification may carry.
	target int64
	// rev is the minimum so far, or -1 before the first watcher.
	rev int64
	// never means that this request gets no progress notification, and later that it should be retried.
	never, later bool
}

func (g *WatchGroup) progress() *progress { return &progress{target: g.r.shown.Load(), rev: -1} }

// add lowers p.rev to the revision that a feed's watchers have reached, according to the callback. If the shard has not
// resolved p.target, or key locks may be delaying the watchers, it postpones the notification (p.later). It returns
// false if the callback fails for any other reason.
func (p *progress) add(f *feed, of func() (rev int64, ok bool)) bool {
	if !f.await(p.target) {
		p.later = true
		return true
	}
	// Read the progress after the target is resolved, because until then more events at or below the target could arrive.
	rev, ok := of()
	f.noteAuthEpoch()
	if !ok && f.group.Held() {
		p.later = true // retry when the key locks change, which may produce no event for these watchers
		return true
	}
	if ok && (p.rev < 0 || rev < p.rev) {
		p.rev = rev
	}
	return ok
}

// shared adds the progress of single-shard watchers, which share the feed f.
func (p *progress) shared(f *feed, of func() (rev int64, ok bool)) {
	if !p.add(f, of) {
		p.never = true
	}
}

// merged adds the progress of a watcher of several shards. If the watcher has undelivered events, the notification is postponed.
func (p *progress) merged(m *mergedWatcher) {
	if m.ended || m.future(p.target) {
		p.never = true
		return
	}
	for _, sub := range m.subWatchers {
		of := func() (int64, bool) { return sub.feed.group.ProgressOf(subWatcherID) }
		if len(sub.buffered) > 0 || !p.add(sub.feed, of) {
			p.later = true
		}
	}
}

func (p *progress) result(watched bool) (rev int64, ok, later bool) {
	switch {
	case !watched || p.never:
		return 0, false, false
	case p.later || p.rev < 0:
		return 0, false, p.later
	default:
		return p.rev, true, false
	}
}

// await reports whether the feed's shard has resolved an allocated revision. If not, it asks to close the revision, and
// the group is woken afterwards.
func (f *feed) await(rev int64) bool {
	if f.group.Await(rev) {
		return true
	}
	f.d.want(rev)
	return false
}

// want asks the shard's leader to close rev, without waiting. It does nothing if rev is already resolved.
func (f *feed) want(rev int64) {
	if f.d.Resolved() < rev {
		f.d.want(rev)
	}
}
