package router

import (
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/mvcc"
)

// mergedWatcher watches keys on several shards. It delivers an event once no older one can arrive: every shard has
// resolved the event's revision, and all events up to it are buffered.
type mergedWatcher struct {
	id          int64
	g           *WatchGroup
	subWatchers []*subWatcher
	// quiet has the shard of each quiet sub-watcher at that one's index (watch_quiet.go), and active lists the others.
	// Invariant: a sub-watcher with buffered events is active.
	quiet  []*localShard
	active []*subWatcher
	// woken lists the sub-watchers that were notified since the last activate; protected by g.mu.
	woken []*subWatcher
	// start is the requested start revision, or 0 to start after the watcher's creation.
	start int64
	// Events at or below revision after are dropped. It is the last delivered revision, or initially the watcher's creation
	// revision if start is 0. Sub-watchers open one by one, so the first ones can receive events from before the creation.
	after int64
	// created is the revision at the creation of a watcher with a start revision, and otherwise 0.
	created int64
	// pastTimer wakes the group at pastDeadline, when awaitPast gives up. It is nil until the first wait.
	pastTimer    *time.Timer
	pastDeadline time.Time
	// ended is set once the watcher is closed or compacted.
	ended bool
}

// subWatcher is the part of a merged watcher on one shard.
type subWatcher struct {
	feed *feed
	span keys.Span
	// index is the position in mergedWatcher.subWatchers.
	index int
	// woken is set while the sub-watcher is in mergedWatcher.woken; protected by WatchGroup.mu.
	woken bool
	// buffered has the undelivered events, as whole revisions in ascending order.
	buffered []*mvccpb.Event
	// positions has each buffered event's position among its revision's changes on all shards.
	positions []uint32
	// charged is the bytes charged to the client stream until the buffer is empty.
	charged int
}

// subWatcherID is the ID of the only watcher in a sub-watcher's feed.
const subWatcherID = 1

// Limits of a merged batch. They match those of a batch from one store's history.
const (
	maxMergedRevs  = 1000
	maxMergedBytes = 1 << 20
)

// newMerged starts a watcher of several shards. rev is the highest revision at which a sub-watcher was registered. A
// watcher without a start revision begins after rev, so that no sub-watcher needs to read history.
func (g *WatchGroup) newMerged(id int64, parts []part, o mvcc.WatchOptions, from cursors) (m *mergedWatcher, rev int64) {
	m = &mergedWatcher{id: id, g: g, start: o.Start, quiet: make([]*localShard, len(parts))}
	for i, p := range parts {
		g.r.revisionCloser.watch(p.d, 1)
		added := &subWatcher{span: p.span, index: i}
		m.subWatchers = append(m.subWatchers, added)
		rev = max(rev, added.open(g.newFeed(p.d, m, added), o, from.of(p.span)))
	}
	m.active = slices.Clone(m.subWatchers)
	if m.start == 0 && from == nil {
		m.after = rev
	} else if from == nil {
		m.created = max(rev, o.After)
	}
	return m, rev
}

// open registers the sub-watcher in an empty feed, and returns the revision of the registration.
func (p *subWatcher) open(f *feed, o mvcc.WatchOptions, resume int64) int64 {
	p.feed = f
	o.Key, o.End, o.Resume, o.SubRevisions = p.span.Start, p.span.RangeEnd(), resume, true
	return f.group.Add(subWatcherID, o)
}

// future reports whether the watcher starts above rev.
func (m *mergedWatcher) future(rev int64) bool { return m.start > rev }

func (m *mergedWatcher) close() {
	if m.ended {
		return
	}
	m.ended = true
	if m.pastTimer != nil {
		m.pastTimer.Stop()
	}
	for _, p := range m.subWatchers {
		m.g.r.revisionCloser.watch(p.feed.d, -1)
		p.feed.group.Close()
		p.buffer(nil)
	}
}

// poll returns the next batch of events whose revisions are complete on all shards, if any.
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
		if m.newest() == 0 || m.awaitPast() {
			break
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

// fill polls the active sub-watchers with empty buffers. If one was compacted, it returns the compaction revision.
func (m *mergedWatcher) fill() (compacted int64, err error) {
	m.activate()
	for _, p := range m.active {
		for len(p.buffered) == 0 {
			b, ok, err := p.feed.pollShard()
			if err != nil || b.CompactRev != 0 {
				return b.CompactRev, err
			}
			if !ok {
				break
			}
			p.buffer(eventsAfter(b.Events, m.after))
			p.positions = b.SubRevisions[len(b.Events)-len(p.buffered):]
		}
	}
	m.deactivate()
	return 0, nil
}

// eventsAfter returns the events above rev. They must be sorted by revision.
func eventsAfter(events []*mvccpb.Event, rev int64) []*mvccpb.Event {
	for len(events) > 0 && events[0].Kv.ModRevision <= rev {
		events = events[1:]
	}
	return events
}

// complete returns the revision, at most the newest buffered one, up to which the events of all shards are buffered or delivered.
func (m *mergedWatcher) complete() int64 {
	low := m.quietUpTo(m.newest())
	m.activate()
	for _, p := range m.active {
		low = min(low, p.complete())
	}
	return low
}

func (p *subWatcher) complete() (rev int64) {
	if n := len(p.buffered); n > 0 {
		rev = p.buffered[n-1].Kv.ModRevision
		// A remote watcher's cursor can pass events that a compaction has removed.
		if next, ok := p.feed.group.Cursor(subWatcherID); ok && p.feed.d.replica() != nil {
			return max(rev, next-1)
		}
	}
	if progress, ok := p.feed.group.ProgressOf(subWatcherID); ok {
		return max(rev, progress)
	}
	return rev
}

// take removes one batch of buffered events up to rev. It orders them by revision, and within a revision in the order
// of the transaction's operations.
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
			p.buffered, p.positions = p.buffered[1:], p.positions[1:]
			if len(p.buffered) == 0 {
				p.buffer(nil)
			}
		}
		revs++
		m.after = b.Rev
	}
	return b, len(b.Events) > 0
}

// next returns the sub-watcher with the next event of revision rev, or nil.
func (m *mergedWatcher) next(rev int64) (first *subWatcher) {
	for _, p := range m.active {
		if len(p.buffered) == 0 || p.buffered[0].Kv.ModRevision != rev {
			continue
		}
		if first == nil || mvcc.Before(p.positions[0], p.buffered[0].Kv.Key, first.positions[0], first.buffered[0].Kv.Key) {
			first = p
		}
	}
	return first
}

// oldest returns the sub-watcher with the oldest buffered event, or nil.
func (m *mergedWatcher) oldest() *subWatcher {
	var first *subWatcher
	for _, p := range m.active {
		if len(p.buffered) > 0 && (first == nil || p.buffered[0].Kv.ModRevision < first.buffered[0].Kv.ModRevision) {
			first = p
		}
	}
	return first
}

// newest returns the revision of the newest buffered event, or 0.
func (m *mergedWatcher) newest() (rev int64) {
	for _, p := range m.active {
		if n := len(p.buffered); n > 0 {
			rev = max(rev, p.buffered[n-1].Kv.ModRevision)
		}
	}
	return rev
}

// awaitPast delays the first batch until the shards have resolved the buffered events that precede the watcher, because
// some clients read only one response. It gives up after an election timeout, because a shard may be down. It
// returns true if the group will be woken.
func (m *mergedWatcher) awaitPast() (waits bool) {
	if m.after != 0 || m.pastTimer != nil && !time.Now().Before(m.pastDeadline) {
		return false
	}
	past := min(m.created, m.newest())
	for _, p := range m.subWatchers {
		at, current := p.feed.group.ProgressOf(subWatcherID)
		if current && at < past && !p.feed.await(past) {
			waits = true
		}
	}
	if waits && m.pastTimer == nil {
		m.pastDeadline = time.Now().Add(m.g.r.election)
		m.pastTimer = time.AfterFunc(m.g.r.election, m.subWatchers[0].feed.notify)
	}
	return waits
}

// await asks the shards with empty buffers to resolve the newest buffered revision. It returns true if the group will
// be woken, and false if the caller should poll again at once.
func (m *mergedWatcher) await() bool {
	newest, waits := m.newest(), false
	for i, p := range m.subWatchers {
		switch d := m.quiet[i]; {
		case d != nil && (d.dispatched.Load() >= newest || waits && d.wanted.Load() >= newest):
		case len(p.buffered) > 0:
		case !waits:
			waits = !p.feed.await(newest)
		default:
			// The group already waits for another shard. Have this one close the revision meanwhile, without a second wake-up.
			p.feed.want(newest)
		}
	}
	return waits
}
