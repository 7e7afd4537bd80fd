package router

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/delivery"
	"github.com/latchkey-db/latchkey/internal/base/invariant"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/placement/reports"
	"github.com/latchkey-db/latchkey/mvcc"
)

// WatchGroup is the watchers of one client stream. A watcher of keys of one shard is
// one of that shard's store. One of keys of several is a piece in each of them, whose
// events are merged by revision (watch_merge.go).
//
// One goroutine calls its methods.
type WatchGroup struct {
	r *Router
	// stream is nil unless the group is paced.
	stream *delivery.Stream
	// rt is the routing that the watchers were opened under; unfollow cancels the wake-up at its end.
	rt       *routing
	unfollow func() bool
	// wake has room for one signal.
	wake chan struct{}
	// shared has the watchers of one shard each, by shard.
	shared  map[dataShard]*feed
	watches map[int64]watcher
	// ended are the watchers that a compaction ended before they began, which have not
	// been told.
	ended []mvcc.WatchBatch

	mu sync.Mutex
	// ready are the feeds that may have something, in turn; protected by mu.
	ready []*feed
}

// watcher is a watcher: where its events come from.
type watcher struct {
	// feed is where a watcher of one shard has them from, nil for others.
	feed *feed
	// merged is what a watcher of several shards is made of, nil for others. One that a
	// compaction ended before it began has neither.
	merged *mergedWatcher
	// options are what the watcher was created with.
	options mvcc.WatchOptions
}

// feed is a group of watchers of one store.
type feed struct {
	g     *WatchGroup
	d     dataShard
	group shardWatchers
	// merged is the watcher that the feed is a piece of, nil for a shared one.
	merged *mergedWatcher
	// listed says that the feed is in the group's ready list; protected by the group's
	// mu.
	listed bool
}

// NewWatchGroup returns the watchers of one client stream.
func (r *Router) NewWatchGroup() *WatchGroup {
	return &WatchGroup{
		r: r, wake: make(chan struct{}, 1), unfollow: func() bool { return false },
		shared: make(map[dataShard]*feed), watches: make(map[int64]watcher),
	}
}

func (g *WatchGroup) newFeed(d dataShard, m *mergedWatcher) *feed {
	f := &feed{g: g, d: d, merged: m}
	if f.group = d.newWatchers(f.notify); g.stream != nil {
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
	f.g.mu.Unlock()
	f.g.signal()
}

func (g *WatchGroup) signal() {
	select {
	case g.wake <- struct{}{}:
	default:
	}
}

// next takes the feed whose turn it is off the ready list, nil if there is none.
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

// Ready returns a channel from which can be received when Poll may have something,
// or when Progress that was put off may be asked for again.
func (g *WatchGroup) Ready() <-chan struct{} { return g.wake }

// Add starts a watcher under an id that is free in the group and returns the revision
// for the header of its created answer: an issued one, no lower than any that clients
// have seen from this node. The map covers the whole keyspace before a node serves.
func (g *WatchGroup) Add(id int64, o mvcc.WatchOptions) (rev int64) {
	g.follow()
	parts := g.partsOf(o)
	now := max(g.r.shown.Load(), g.r.presentOf(parts))
	// The stores may be further by the time that they have the watcher.
	o.After = now
	compacted := g.r.system.State().Order.Compacted
	o.Compacted = compacted
	if o.Start > 0 && o.Start < compacted {
		g.end(id, compacted)
	} else {
		now = max(now, g.open(id, parts, o, nil))
	}
	raiseTo(&g.r.shown, now)
	return now
}

// end reports a compaction to a watcher that has no feed.
func (g *WatchGroup) end(id, compacted int64) {
	g.watches[id] = watcher{}
	g.ended = append(g.ended, mvcc.WatchBatch{ID: id, CompactRev: compacted})
	g.signal()
}

// presentOf returns the highest present revision of some shards. It asks remote shards concurrently.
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

// presentUnlessDown does not ask a remote shard whose leader has stopped reporting, because the stream's other watchers
// would wait too.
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
		f = g.newFeed(parts[0].d, nil)
		g.shared[parts[0].d] = f
	}
	g.watches[id] = watcher{feed: f, options: o}
	o.Resume = from.of(parts[0].span)
	return f.group.Add(id, o)
}

// Remove ends a watcher, of which Poll then returns nothing more; it reports whether
// there was one.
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

// Poll returns the next batch of one of the watchers, or false if there is none now.
// It never waits for anything but the disk. An error is a fault of storage.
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
		if ok {
			f.notify() // there may be more
			raiseTo(&g.r.shown, b.Rev)
			return b, true, nil
		}
	}
}

func (f *feed) poll() (mvcc.WatchBatch, bool, error) {
	if f.merged == nil {
		return f.group.Poll()
	}
	return f.merged.poll()
}

// Progress returns a revision up to which every watcher of the group has been handed
// everything, and which is not below what clients have seen from this node. It
// returns false while one of them lags, starts in the future or has ended, and where
// there is none; later says that Ready tells when it is worth asking again, since that may be so only for what transactions
// hold.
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

// Delivered reports whether Poll has returned all of a watcher's events up to an issued revision. If not, Ready tells
// when to poll and ask again.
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

// noteProgress takes note of progress that clients are told.
func (g *WatchGroup) noteProgress(rev int64, ok, later bool) (int64, bool, bool) {
	if ok {
		raiseTo(&g.r.shown, rev)
	}
	return rev, ok, later
}

// progress collects how far some watchers are.
type progress struct {
	// target is the lowest revision worth telling.
	target int64
	// rev is the lowest that was met so far, -1 before the first.
	rev int64
	// never says that there will be none, and later that there will.
	never, later bool
}

func (g *WatchGroup) progress() *progress { return &progress{target: g.r.shown.Load(), rev: -1} }

// add adds what some watchers of a feed say of themselves when their shard is as far as
// the target. It reports whether they say anything.
func (p *progress) add(f *feed, of func() (rev int64, ok bool)) bool {
	if !f.await(p.target) {
		p.later = true
		return true
	}
	// Not earlier: there may be events from before.
	rev, ok := of()
	if !ok && f.group.Held() {
		p.later = true // with what is held it may turn out that there is nothing in the way
		return true
	}
	if ok && (p.rev < 0 || rev < p.rev) {
		p.rev = rev
	}
	return ok
}

// shared adds watchers of one shard.
func (p *progress) shared(f *feed, of func() (rev int64, ok bool)) {
	if !p.add(f, of) {
		p.never = true
	}
}

// merged adds a watcher of several shards. Events that it holds, or has still to take,
// come before.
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

// await reports whether the feed's store has resolved rev, an issued revision. If not,
// it is asked for, and the group is woken when it has.
func (f *feed) await(rev int64) bool {
	if f.group.Await(rev) {
		return true
	}
	f.d.want(rev)
	return false
}

// want asks for rev to be resolved, unless it is.
func (f *feed) want(rev int64) {
	if f.d.Resolved() < rev {
		f.d.want(rev)
	}
}
