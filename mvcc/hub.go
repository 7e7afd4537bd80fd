package mvcc

import (
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/pkg/v3/adt"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// hub dispatches the changes of each published batch to the synced watchers.
type hub struct {
	// mu guards the fields below and the store's groups and watchers. It is also held while a state is published.
	mu     sync.Mutex
	groups map[*Group]struct{}
	// points indexes the synced watchers of single keys, and ranges those of key ranges.
	points map[string]*watcherSet
	ranges adt.IntervalTree
	// parked holds the watchers that wait for a key lock to be released.
	parked map[*watcher]struct{}
	// synced counts the watchers in points and ranges, lagging the lagging watchers, and queued the events in all queues.
	synced, lagging, queued int
	// awaiting maps a group to the resolved revision at which to wake it (Group.Await).
	awaiting map[*Group]int64
	// awaitingKeyLocks are the groups to wake when the key locks change (Group.Held).
	awaitingKeyLocks map[*Group]struct{}
	// keyLocksChanged is closed when the key locks change. It is nil until there is a waiter.
	keyLocksChanged chan struct{}
	// overflowed lists the watchers whose queues filled up during this publish. They are still in points and ranges.
	overflowed []*watcher
	// shared tracks the memory of the revision whose events were queued last.
	shared *sharedEvents
}

// sharedLocked returns the memory accounting for the events of rev, which is being published. h.mu must be held.
func (h *hub) sharedLocked(rev int64) *sharedEvents {
	if h.shared == nil || h.shared.rev != rev {
		h.shared = &sharedEvents{rev: rev}
	}
	return h.shared
}

func (h *hub) init() {
	h.groups = make(map[*Group]struct{})
	h.points = make(map[string]*watcherSet)
	h.awaiting = make(map[*Group]int64)
	h.awaitingKeyLocks = make(map[*Group]struct{})
	h.parked = make(map[*watcher]struct{})
	h.ranges = adt.NewIntervalTree()
}

// watcherSet is the synced watchers of one span.
type watcherSet struct {
	list []*watcher
}

func (s *watcherSet) add(w *watcher) {
	w.set, w.slot = s, len(s.list)
	s.list = append(s.list, w)
}

func (s *watcherSet) remove(w *watcher) {
	last := s.list[len(s.list)-1]
	s.list[w.slot] = last
	last.slot = w.slot
	s.list[len(s.list)-1] = nil
	s.list = s.list[:len(s.list)-1]
	w.set = nil
}

// interval converts s for the interval tree. The tree treats an empty bound as +infinity even at the start, so an empty
// start becomes "\x00", the lowest valid key.
func interval(s keys.Span) adt.Interval {
	if len(s.Start) == 0 {
		s.Start = []byte{0}
	}
	return adt.NewStringAffineInterval(string(s.Start), string(s.End))
}

// addLocked registers w for live events. Its span must not be empty. h.mu must be held.
func (h *hub) addLocked(w *watcher) {
	h.synced++
	if w.point {
		set := h.points[string(w.span.Start)]
		if set == nil {
			set = &watcherSet{}
			h.points[string(w.span.Start)] = set
		}
		set.add(w)
		return
	}
	at := interval(w.span)
	if v := h.ranges.Find(at); v != nil {
		if set, ok := v.Val.(*watcherSet); ok {
			set.add(w)
			return
		}
	}
	set := &watcherSet{}
	set.add(w)
	h.ranges.Insert(at, set)
}

// removeLocked undoes addLocked. h.mu must be held.
func (h *hub) removeLocked(w *watcher) {
	h.synced--
	set := w.set
	set.remove(w)
	if len(set.list) > 0 {
		return
	}
	if w.point {
		delete(h.points, string(w.span.Start))
	} else {
		h.ranges.Delete(interval(w.span))
	}
}

// publish sets st's resolved revision, makes st visible to readers, and queues w's changes for the synced watchers.
func (h *hub) publish(w *Writer, st *state) {
	h.mu.Lock()
	defer h.mu.Unlock()
	old := w.s.state.Load()
	st.resolved = max(old.resolved, st.rev)
	if h.synced > 0 {
		for _, set := range w.newlyLocked {
			h.unsyncLocked(set, old)
		}
		for i := range w.pending.changes {
			h.dispatchLocked(w, &w.pending.changes[i])
		}
		for _, o := range h.overflowed {
			h.removeLocked(o)
		}
		clear(h.overflowed)
		h.overflowed = h.overflowed[:0]
	}
	h.unpinOverflowedLocked(w)
	if st.epoch != old.epoch {
		h.expirePinsLocked()
	}
	if w.keyLocksChanged {
		st.keyLocks.initResolved(old)
	}
	w.s.state.Store(st)
	if w.keyLocksChanged {
		h.unparkLocked(st)
		h.wakeKeyLockWaitersLocked()
	} else {
		h.unparkIfAdvancedLocked(old, st)
	}
	h.wakeResolvedLocked()
}

// wakeResolvedLocked wakes the groups whose awaited revision is now resolved. h.mu must be held.
func (h *hub) wakeResolvedLocked() {
	for g, want := range h.awaiting {
		if want <= g.resolvedLocked() {
			delete(h.awaiting, g)
			g.signal()
		}
	}
}

// dispatchLocked queues change c for the synced watchers of its key. h.mu must be held.
func (h *hub) dispatchLocked(w *Writer, c *change) {
	e := liveEvent{w: w, c: c}
	if set := h.points[string(c.it.key())]; set != nil {
		h.offerLocked(set, &e)
	}
	if h.ranges.Len() == 0 {
		return
	}
	at := adt.NewStringAffinePoint(string(c.it.key()))
	h.ranges.Visit(at, func(v *adt.IntervalValue) bool {
		if set, ok := v.Val.(*watcherSet); ok {
			h.offerLocked(set, &e)
		}
		return true
	})
}

// offerLocked queues e for the watchers of set. h.mu must be held.
func (h *hub) offerLocked(set *watcherSet, e *liveEvent) {
	for _, w := range set.list {
		if w.state != watcherSynced || e.c.it.mod < w.min || w.drops(e.c.it.dead) {
			continue
		}
		if !w.enqueueLocked(e) {
			h.overflowed = append(h.overflowed, w)
		}
	}
}

// rewindLocked makes every watcher catch up from history after a snapshot has replaced the store's content with st.
// before is the revision up to which synced watchers have received their events. h.mu must be held.
func (h *hub) rewindLocked(before int64, st *state) {
	for g := range h.groups {
		for _, w := range g.watchers {
			w.unpinHistoryLocked()
			switch w.state {
			case watcherSynced:
				if w.set != nil {
					h.removeLocked(w)
				}
				w.lagLocked(max(w.min, before+1))
			case watcherParked:
				w.lagLocked(w.next)
			case watcherLagging, watcherEnded, watcherRemoved:
				continue
			}
			w.syncOrParkLocked(st)
			w.updateGroupLocked()
		}
		g.signal()
	}
}

// liveEvent is a change that is being dispatched. It builds the event on demand, once for all watchers.
type liveEvent struct {
	w *Writer
	c *change
	// plain and full hold the event without and with PrevKv. Watchers share them, so they have no spare capacity.
	plain, full []*mvccpb.Event
	// charged is the part of the event's memory, in bytes, that has been charged to a pacer.
	charged int
}

// bytes returns the size that the event adds to a watcher's queue.
func (e *liveEvent) bytes(prev bool) int {
	n := int(e.c.it.keyLen) + int(e.c.it.size) + eventOverhead
	if prev && e.c.prev != nil {
		n += int(e.c.prev.size)
	}
	return n
}

// event returns the event, with the previous version if prev. It fails if that
// can't be read.
func (e *liveEvent) event(prev bool) ([]*mvccpb.Event, error) {
	if e.plain == nil {
		e.plain = []*mvccpb.Event{e.build()}
	}
	if !prev || e.c.prev == nil || e.created() {
		return e.plain, nil
	}
	if e.full == nil {
		kv, err := e.w.kv(e.c.prev)
		if err != nil {
			return nil, err
		}
		e.full = []*mvccpb.Event{{Type: e.plain[0].Type, Kv: e.plain[0].Kv, PrevKv: kv}}
	}
	return e.full, nil
}

// created reports whether the event creates its key.
func (e *liveEvent) created() bool { return !e.c.it.dead && e.c.it.create == e.c.it.mod }

func (e *liveEvent) build() *mvccpb.Event {
	ev := &mvccpb.Event{Kv: &mvccpb.KeyValue{}}
	e.c.it.fill(ev.Kv)
	if e.c.it.dead {
		ev.Type = mvccpb.Event_DELETE
		return ev
	}
	ev.Kv.Value, _ = e.w.inMemory(e.c.it)
	return ev
}
