package mvcc

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

const (
	// maxCatchUpRevs and maxCatchUpBytes bound a batch that comes from history.
	// A revision is never split.
	maxCatchUpRevs  = 1000
	maxCatchUpBytes = 1 << 20
	// maxSmallBytes bounds the events of a small read.
	maxSmallBytes = 16 << 10
)

// scanLimits bound reads of history, in changes or keys. Tests lower them.
type scanLimits struct {
	// step and quick bound the work of a step and of a quick read.
	step, quick int
	// sparse is how many changes of other keys end a scan.
	sparse int
	// seekKeys is the number of keys up to which a range's next change is found by seeking.
	seekKeys int
	// slice is the size of a shared slice.
	slice int
	// backlog is the length of a queue above which its batches are merged.
	backlog int
}

var defaultScanLimits = scanLimits{step: 10_000, quick: 512, sparse: 128, seekKeys: 32, slice: 8192, backlog: maxQueuedBatches}

// catchUp reads the next batch of a lagging watcher from history.
type catchUp struct {
	s *Store
	w *watcher
	// compact is the revision up to which history may be gone.
	compact int64
	// from and to are the first and the last revision to read; run moves from behind what
	// it has read.
	from, to int64
	events   []*mvccpb.Event
	// subs are those of the events, if the watcher wants them.
	subs []uint32

	// cache, which may be nil, and slices have the shared scans. No change of any key can appear up to revision final.
	cache  *HistoryCache
	slices *sliceList
	final  int64
	// A small read has a strict limit on bytes, and a quick one also on work. These can cut a revision, which sets discard.
	small, quick, discard bool
	// full says that a limit has ended the read, and wide that the range has too many keys for seeking.
	full, tooManyKeys bool
	// work counts the changes and keys examined. reading is the revision of the last change.
	work    int
	reading int64

	// revs, last and bytes describe events: the number of distinct revisions,
	// the highest, and the size.
	revs  int
	last  int64
	bytes int
	// group has the changes that follow events and are not loaded yet. largest estimates the size of each.
	group   []lookup
	largest int
	// cut, if not 0, is the first revision of a group that did not fit into the batch.
	cut int64
	// journaled has the range's changes in the journal. Their events count in revs and bytes before they are merged.
	journaled []lookup
	// versions is for looking up records and previous versions.
	versions *pebble.Iterator
	buf      []byte
}

// runRecords is run without the journal.
func (c *catchUp) runRecords() (err error) {
	c.versions, err = c.s.db.NewIter(c.s.layout.versionBounds())
	if err != nil {
		return err
	}
	defer func() { err = closeAfter(c.versions, err) }()
	defer func(before int) { c.s.counters.scanned.Add(int64(c.work - before)) }(c.work)
	if c.w.point {
		return c.runPoint()
	}
	if err = c.runRange(); err == nil {
		err = c.flush()
	}
	if c.cut != 0 {
		c.from = c.cut
	}
	return err
}

// room reports whether a change at rev still belongs into the batch. If not, the
// next batch starts with it.
func (c *catchUp) room(rev int64) bool {
	switch {
	case c.full:
	case c.quick:
		c.full = c.work >= c.s.scanLimits.quick
		c.discard = c.full
	case rev != c.reading:
		c.full = c.spent() || c.revs >= maxCatchUpRevs
	}
	if c.full {
		c.from = rev
		return false
	}
	c.work++
	c.reading = rev
	return true
}

// spent reports whether a step must not start another revision.
func (c *catchUp) spent() bool {
	return c.work >= c.s.scanLimits.step || c.bytes >= maxCatchUpBytes || c.small && c.bytes >= maxSmallBytes/2
}

// runPoint walks the versions of the one key, oldest first.
func (c *catchUp) runPoint() (err error) {
	l := c.s.layout
	key := c.w.span.Start
	// Versions sort newest first: the bounds are the other way round.
	oldest := l.appendVersion(nil, key, c.from-1, maxSub)
	newest := l.appendVersion(nil, key, c.to, maxSub)
	iter, err := c.s.db.NewIter(&pebble.IterOptions{LowerBound: newest, UpperBound: oldest})
	if err != nil {
		return err
	}
	defer func() { err = closeAfter(iter, err) }()
	for ok := iter.Last(); ok; ok = iter.Prev() {
		k := iter.Key()
		at := stampDesc(k[len(k)-stampLen:])
		if !c.room(at.rev) {
			return nil
		}
		if err := c.add(key, at); err != nil {
			return err
		}
	}
	c.from = c.to + 1
	return iter.Error()
}

// load reads the event of a change, unless the watcher does not want it.
func (c *catchUp) load(l *lookup) error {
	it, err := c.version(l.key, l.at)
	if err != nil {
		return err
	}
	return c.buildEvent(l, it, func() (*item, error) { return c.before(l.key, l.at.rev) })
}

// buildEvent completes load, given the change's version and a function that returns the previous one.
func (c *catchUp) buildEvent(l *lookup, it *item, before func() (*item, error)) error {
	key, at := l.key, l.at
	if l.loaded = true; c.w.drops(it.dead) {
		return nil
	}
	ev := &mvccpb.Event{Kv: &mvccpb.KeyValue{}}
	it.fill(ev.Kv)
	ev.Kv.Value = it.value
	if it.dead {
		ev.Type = mvccpb.Event_DELETE
	}
	size := len(key) + int(it.size) + eventOverhead
	// The state before a revision is known if that is not compacted.
	if c.w.opts.PrevKV && at.rev > max(c.compact, c.w.opts.Compacted) && (it.dead || it.create != it.mod) {
		prev, err := before()
		if err != nil {
			return err
		}
		if prev == nil && !it.dead {
			return ErrCorrupt
		}
		if prev != nil {
			ev.PrevKv = &mvccpb.KeyValue{Value: prev.value}
			prev.fill(ev.PrevKv)
			size += int(prev.size)
		}
	}
	l.event, l.size = ev, size
	return nil
}

// emit appends a loaded event to the batch.
func (c *catchUp) emit(l *lookup) {
	c.events, c.largest = append(c.events, l.event), max(c.largest, l.size)
	if c.w.opts.Places {
		c.subs = append(c.subs, l.at.sub)
	}
	if c.bytes += l.size; c.small && c.bytes > maxSmallBytes {
		c.full, c.discard = true, true
	}
	if l.at.rev != c.last {
		c.last = l.at.rev
		c.revs++
	}
}

// version returns the version of key at at, with its value.
func (c *catchUp) version(key []byte, at stamp) (*item, error) {
	c.buf = c.s.layout.appendVersion(c.buf[:0], key, at.rev, at.sub)
	if !c.versions.SeekGE(c.buf) || !bytes.Equal(c.versions.Key(), c.buf) {
		if err := c.versions.Error(); err != nil {
			return nil, err
		}
		return nil, ErrCorrupt
	}
	return c.read(key, at)
}

// before returns the version of key that lived before revision rev, with its
// value, or nil. c.versions must be at a version of key in that revision.
func (c *catchUp) before(key []byte, rev int64) (*item, error) {
	c.buf = c.s.layout.appendVersions(c.buf[:0], key)
	n := len(c.buf)
	c.buf = keys.AppendUint32Desc(keys.AppendInt64Desc(c.buf, rev-1), maxSub)
	// It is the next record, unless the revision changed the key more than once.
	if !c.versions.Next() || bytes.Compare(c.versions.Key(), c.buf) < 0 && !c.versions.SeekGE(c.buf) {
		return nil, c.versions.Error()
	}
	k := c.versions.Key()
	if len(k) != len(c.buf) || !bytes.HasPrefix(k, c.buf[:n]) {
		return nil, nil
	}
	it, err := c.read(key, stampDesc(k[n:]))
	if err != nil || it.dead {
		return nil, err
	}
	return it, nil
}

// read returns the version that c.versions stands on.
func (c *catchUp) read(key []byte, at stamp) (*item, error) {
	b, err := c.versions.ValueAndErr()
	if err != nil {
		return nil, err
	}
	rec, err := decodeRecord(b)
	if err != nil {
		return nil, err
	}
	it := newItem(key, at, rec)
	it.value = bytes.Clone(rec.value)
	return &it, nil
}
