package router

import (
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/mvcc"
)

// mergedWatcher is a watcher of keys of several shards. An event is handed out when every
// piece is known to have nothing older: when the store of each has resolved the
// event's revision and its own events up to there are at hand.
type mergedWatcher struct {
	id          int64
	g           *WatchGroup
	subWatchers []*subWatcher
	// start is the first revision that was asked for, 0 for those after the creation.
	start int64
	// after is the revision up to which no event is delivered any more: the last delivered one, or the one
	// after which a watcher without a start begins. Pieces that were opened early have events before that.
	after int64
	// ended says that compaction ended the watcher.
	ended bool
}

// subWatcher is a merged watcher's part of one shard.
type subWatcher struct {
	feed *feed
	span keys.Span
	// buffered are events that are not handed out yet. They are whole revisions, rising.
	buffered []*mvccpb.Event
	// positions are those of the events among all changes of their revisions.
	positions []uint32
	// charged is the size of the batch that held is the rest of, if the group is paced.
	charged int
}

// subWatcherID is the id of the only watcher of a piece's feed.
const subWatcherID = 1

// Bounds of a merged batch, as of those that come from one store's history.
const (
	maxMergedRevs  = 1000
	maxMergedBytes = 1 << 20
)

// newMerged starts a watcher of several shards and returns the revision of its
// registration, behind which it begins if it has no start: that of the piece whose store
// is the furthest, so that no piece needs history.
func (g *WatchGroup) newMerged(id int64, parts []part, o mvcc.WatchOptions, from cursors) (m *mergedWatcher, rev int64) {
	m = &mergedWatcher{id: id, g: g, start: o.Start}
	for _, p := range parts {
		g.r.revisionCloser.watch(p.d, 1)
		added := &subWatcher{span: p.span}
		m.subWatchers = append(m.subWatchers, added)
		rev = max(rev, added.open(g.newFeed(p.d, m), o, from.of(p.span)))
	}
	if m.start == 0 && from == nil {
		m.after = rev
	}
	return m, rev
}

// open starts the piece's watcher in an empty feed, and returns the revision of its registration.
func (p *subWatcher) open(f *feed, o mvcc.WatchOptions, resume int64) int64 {
	p.feed = f
	o.Key, o.End, o.Resume, o.Places = p.span.Start, p.span.RangeEnd(), resume, true
	return f.group.Add(subWatcherID, o)
}

// future reports whether the watcher starts above rev.
func (m *mergedWatcher) future(rev int64) bool { return m.start > rev }

func (m *mergedWatcher) close() {
	if m.ended {
		return
	}
	m.ended = true
	for _, p := range m.subWatchers {
		m.g.r.revisionCloser.watch(p.feed.d, -1)
		p.feed.group.Close()
		p.buffer(nil)
	}
}

// poll returns the next batch of events, if there is one that is complete.
func (m *mergedWatcher) poll() (mvcc.WatchBatch, bool, error) {
	for !m.ended {
		compacted, err := m.fill()
		if err != nil {
			return mvcc.WatchBatch{}, false, err
		}
		if compacted != 0 {
			m.close()
			return mvcc.WatchBatch{ID: m.id, CompactRev: max(compacted, m.g.r.system.State().Order.Compacted)}, true, nil
		}
		if b, ok := m.take(m.complete()); ok {
			m.shed()
			return b, true, nil
		}
		if m.await() {
			return mvcc.WatchBatch{}, false, nil
		}
	}
	return mvcc.WatchBatch{}, false, nil
}

// fill takes events from the pieces that hold none. It returns the compaction that
// one of them was ended by, 0 if none was.
func (m *mergedWatcher) fill() (compacted int64, err error) {
	for _, p := range m.subWatchers {
		for len(p.buffered) == 0 {
			b, ok, err := p.feed.group.Poll()
			if err != nil || b.CompactRev != 0 {
				return b.CompactRev, err
			}
			if !ok {
				break
			}
			p.buffer(eventsAfter(b.Events, m.after))
			p.positions = b.Places[len(b.Events)-len(p.buffered):]
		}
	}
	return 0, nil
}

// eventsAfter returns the events above revision rev, of events that rise.
func eventsAfter(events []*mvccpb.Event, rev int64) []*mvccpb.Event {
	for len(events) > 0 && events[0].Kv.ModRevision <= rev {
		events = events[1:]
	}
	return events
}

// complete returns the revision up to which all events are at hand.
func (m *mergedWatcher) complete() int64 {
	low := int64(-1)
	for _, p := range m.subWatchers {
		if at := p.complete(); low < 0 || at < low {
			low = at
		}
	}
	return low
}

func (p *subWatcher) complete() int64 {
	if n := len(p.buffered); n > 0 {
		return p.buffered[n-1].Kv.ModRevision
	}
	rev, ok := p.feed.group.ProgressOf(subWatcherID)
	if !ok {
		return 0
	}
	return rev
}

// take hands out the held events up to revision rev, in the order of their revisions, and those
// of one revision in the order in which the changes were made, on whichever shards.
func (m *mergedWatcher) take(rev int64) (mvcc.WatchBatch, bool) {
	b := mvcc.WatchBatch{ID: m.id}
	revs, size := 0, 0
	for revs < maxMergedRevs && size < maxMergedBytes {
		p := m.oldest()
		if p == nil || p.buffered[0].Kv.ModRevision > rev {
			break
		}
		b.Rev = p.buffered[0].Kv.ModRevision
		for p := m.next(b.Rev); p != nil; p = m.next(b.Rev) {
			e := p.buffered[0]
			size += eventBytes(e)
			b.Events = append(b.Events, e)
			if p.buffered, p.positions = p.buffered[1:], p.positions[1:]; len(p.buffered) == 0 {
				p.buffer(nil)
			}
		}
		revs++
		m.after = b.Rev
	}
	return b, len(b.Events) > 0
}

// next returns the piece that holds the next event of revision rev, nil if there is none.
func (m *mergedWatcher) next(rev int64) (first *subWatcher) {
	for _, p := range m.subWatchers {
		if len(p.buffered) == 0 || p.buffered[0].Kv.ModRevision != rev {
			continue
		}
		if first == nil || mvcc.Before(p.positions[0], p.buffered[0].Kv.Key, first.positions[0], first.buffered[0].Kv.Key) {
			first = p
		}
	}
	return first
}

// oldest returns the piece that holds the event of the lowest revision, nil if none
// holds any.
func (m *mergedWatcher) oldest() *subWatcher {
	var first *subWatcher
	for _, p := range m.subWatchers {
		if len(p.buffered) > 0 && (first == nil || p.buffered[0].Kv.ModRevision < first.buffered[0].Kv.ModRevision) {
			first = p
		}
	}
	return first
}

// await asks for what is missing to hand out all that is held, and reports whether
// the group will be woken, or has nothing to wait for. If not, there is more to take.
func (m *mergedWatcher) await() bool {
	var newest int64
	for _, p := range m.subWatchers {
		if n := len(p.buffered); n > 0 {
			newest = max(newest, p.buffered[n-1].Kv.ModRevision)
		}
	}
	if newest == 0 {
		return true
	}
	waits := false
	for _, p := range m.subWatchers {
		switch {
		case len(p.buffered) > 0:
		case !waits:
			waits = !p.feed.await(newest)
		default:
			// One wake-up will do: by then the others may be as far.
			p.feed.want(newest)
		}
	}
	return waits
}
