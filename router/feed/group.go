package feed

import (
	"math"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/mvcc"
)

const (
	// maxQueuedBytes bounds the events that wait at the gateway for one watcher, apart from the last batch. A
	// watcher above it is closed at the source, so that a slow client delays no other, and is reopened at its
	// cursor once the queue is empty.
	maxQueuedBytes = 2 * maxFrameBytes
	// maxGroupBytes does the same for all watchers of a group together.
	maxGroupBytes = 16 * maxFrameBytes
)

// Group is a feed's counterpart of mvcc.Group, whose methods describe its own.
type Group struct {
	f *Feed
	// notify is called, with the feed's mutex held, when Poll or Await may have something new.
	notify   func()
	watchers map[int64]*watcher
	// ready are the watchers with queued batches, in turn.
	ready []*watcher
	// queued counts the references from the watchers' queues to each event, and bytes is the size of both.
	queued map[*mvccpb.Event]int
	bytes  int
	// paused says that the queues together have overflowed, and that no watcher is open at the source.
	paused bool
	// pacer may be nil. refused are the watchers whose batches it has refused, in turn.
	pacer   mvcc.Pacer
	refused []*watcher
	// scheduled is set while a step waits. reserved is the watcher of the last step, until its batch is polled or expiry fires.
	scheduled bool
	reserved  *watcher
	expiry    *time.Timer
	// needsStep says that the last Poll left a refused watcher waiting. If not, a scheduled step does nothing.
	needsStep bool
}

// watcher is one watch. The feed's mutex protects it.
type watcher struct {
	g       *Group
	id      int64
	options mvcc.WatchOptions
	// feedID is its ID at the source, or 0 while it is not open there.
	feedID int64
	// next is the first revision that has not been received. It may lie in the future.
	next int64
	// received is an issued revision up to which all events have been received.
	received int64
	queue    []mvcc.WatchBatch
	bytes    int
	// paused says that the queue has overflowed, and ended that a compaction or Remove has ended the watcher.
	paused, ended bool
	// refused is the size of the batch that the pacer has refused, or 0. prepaid admits the next batch.
	refused int
	prepaid bool
}

// NewGroup returns a group without watchers. notify must neither block nor call the feed.
func (f *Feed) NewGroup(notify func()) *Group {
	return &Group{f: f, notify: notify, watchers: make(map[int64]*watcher), queued: make(map[*mvccpb.Event]int)}
}

// progress returns an issued revision up to which all events have been received.
func (w *watcher) progress() int64 {
	last := w.g.f.last
	if w.feedID == 0 || w.feedID > last.GetLastWatcher() {
		return w.received
	}
	if at, behind := last.GetBehind()[w.feedID]; behind {
		return max(w.received, at)
	}
	return max(w.received, last.GetProgress())
}

// advance notes that all events up to an issued revision have been received.
func (w *watcher) advance(rev int64) {
	w.received, w.next = max(w.received, rev), max(w.next, rev+1)
}

func (w *watcher) receive(b mvcc.WatchBatch) {
	if !w.admit(b) {
		return
	}
	b.ID = w.id
	w.queue = append(w.queue, b)
	if len(w.queue) == 1 {
		w.g.ready = append(w.g.ready, w)
		w.g.notify()
	}
	for _, e := range b.Events {
		w.bytes += eventBytes(e)
		w.g.charge(e, 1)
		w.advance(e.GetKv().GetModRevision())
	}
	w.ended = b.CompactRev != 0
	w.paused = !w.ended && w.bytes > maxQueuedBytes
	if w.ended || w.paused {
		w.g.f.closeLocked(w)
	}
	if w.g.bytes > maxGroupBytes {
		w.g.paused = true
		for _, other := range w.g.watchers {
			w.g.f.closeLocked(other)
		}
	}
}

// dequeue removes and returns the oldest batch.
func (w *watcher) dequeue() mvcc.WatchBatch {
	b := w.queue[0]
	w.queue[0], w.queue = mvcc.WatchBatch{}, w.queue[1:]
	for _, e := range b.Events {
		w.bytes -= eventBytes(e)
		w.g.charge(e, -1)
	}
	if !w.prepaid {
		w.endReservation()
	}
	return b
}

// open has the source open the watcher at its cursor, unless it has ended or must wait for its client.
func (w *watcher) open() {
	if !w.ended && !w.paused && w.refused == 0 && !w.g.paused {
		w.g.f.openLocked(w)
	}
}

// resumeLocked reopens the watchers of a paused group if its queues are empty.
func (g *Group) resumeLocked() {
	if g.paused && g.bytes == 0 {
		g.paused = false
		for _, w := range g.watchers {
			w.open()
		}
	}
}

// Add starts a watcher. Without a start, it begins after o.After, which Add returns.
func (g *Group) Add(id int64, o mvcc.WatchOptions) (rev int64) {
	w := &watcher{g: g, id: id, options: o}
	switch {
	case o.Resume > 0:
		w.next = o.Resume
	case o.Start != 0:
		w.next = max(o.Start, 1)
	default:
		w.advance(o.After)
	}
	g.f.mu.Lock()
	defer g.f.mu.Unlock()
	g.watchers[id] = w
	w.open()
	return o.After
}

// Remove ends a watcher and reports whether there was one.
func (g *Group) Remove(id int64) bool {
	g.f.mu.Lock()
	defer g.f.mu.Unlock()
	w := g.watchers[id]
	if w != nil {
		g.removeLocked(w)
		g.resumeLocked()
	}
	return w != nil
}

func (g *Group) removeLocked(w *watcher) {
	g.f.closeLocked(w)
	for len(w.queue) > 0 {
		w.dequeue()
	}
	if w.refused > 0 {
		g.pacer.Recheck()
	}
	w.ended = true
	w.endReservation()
	delete(g.watchers, w.id)
}

// Close ends all watchers.
func (g *Group) Close() {
	g.f.mu.Lock()
	defer g.f.mu.Unlock()
	for _, w := range g.watchers {
		g.removeLocked(w)
	}
	g.ready, g.refused, g.paused = nil, nil, false
	delete(g.f.awaiting, g)
}

// Empty reports whether the group has no watchers.
func (g *Group) Empty() bool {
	g.f.mu.Lock()
	defer g.f.mu.Unlock()
	return len(g.watchers) == 0
}

// Poll returns the next batch of one of the watchers, or false if there is none now. It never fails.
func (g *Group) Poll() (mvcc.WatchBatch, bool, error) {
	g.f.mu.Lock()
	defer g.f.mu.Unlock()
	g.retryLocked()
	for len(g.ready) > 0 {
		w := g.ready[0]
		g.ready[0], g.ready = nil, g.ready[1:]
		if len(w.queue) == 0 {
			continue // it was removed
		}
		b := w.dequeue()
		if len(w.queue) > 0 {
			g.ready = append(g.ready, w)
		} else if w.paused {
			w.paused = false
			w.open()
		}
		g.resumeLocked()
		return b, true, nil
	}
	return mvcc.WatchBatch{}, false, nil
}

// Await reports whether all watchers have received their events up to an issued revision. If not, it asks
// for that, and the group is woken when it is worth asking again.
func (g *Group) Await(rev int64) bool {
	g.f.mu.Lock()
	defer g.f.mu.Unlock()
	for _, w := range g.watchers {
		if !w.ended && w.progress() < rev {
			if lowest, ok := g.f.awaiting[g]; !ok || rev < lowest {
				g.f.awaiting[g] = rev
			}
			g.f.wantLocked(rev)
			return false
		}
	}
	return true
}

// Held returns false: Await already waits for the key locks that matter.
func (g *Group) Held() bool { return false }

// delivered reports whether Poll has returned all events up to a revision at which the watcher has started.
func (w *watcher) delivered(rev int64) bool {
	return !w.ended && len(w.queue) == 0 && w.options.Start <= rev
}

// Progress returns a revision up to which Poll has returned all events of all watchers. It returns false if
// one of them has more, has ended or starts later, and if there are none.
func (g *Group) Progress() (rev int64, ok bool) {
	g.f.mu.Lock()
	defer g.f.mu.Unlock()
	rev = math.MaxInt64
	for _, w := range g.watchers {
		rev = min(rev, w.progress())
	}
	for _, w := range g.watchers {
		if !w.delivered(rev) {
			return 0, false
		}
	}
	return rev, len(g.watchers) > 0
}

// ProgressOf is Progress for one watcher.
func (g *Group) ProgressOf(id int64) (rev int64, ok bool) {
	g.f.mu.Lock()
	defer g.f.mu.Unlock()
	w := g.watchers[id]
	if w == nil {
		return 0, false
	}
	rev = w.progress()
	return rev, w.delivered(rev)
}

// Cursor returns the first revision of which Poll may not have returned every event. It returns false if
// there is no such watcher, or Poll has reported its end.
func (g *Group) Cursor(id int64) (rev int64, ok bool) {
	g.f.mu.Lock()
	defer g.f.mu.Unlock()
	switch w := g.watchers[id]; {
	case w == nil, w.ended && len(w.queue) == 0:
		return 0, false
	case len(w.queue) > 0 && len(w.queue[0].Events) > 0:
		return w.queue[0].Events[0].GetKv().GetModRevision(), true
	default:
		return max(w.next, w.progress()+1), true
	}
}
