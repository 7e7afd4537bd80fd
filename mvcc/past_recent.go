package mvcc

import (
	"bytes"
	"cmp"
	"container/heap"
	"context"
	"fmt"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// A historical read of n current keys uses the turnover log if it has to read at most fewBlocks + n/keysPerBlock full blocks.
// Reading one block costs about as much as scanning keysPerBlock keys in Pebble.
const (
	fewBlocks    = 4
	keysPerBlock = 16
)

// pastKeys describes the keys of a span at a revision, by how they differ from the current keys.
type pastKeys struct {
	span keys.Span
	rev  int64
	// count is the number of keys at rev.
	count int
	// deleted has those of them that were deleted since. The others are the current keys that were created up to rev.
	deleted keyHeap
}

// keyHeap is a min-heap. A page needs only its first keys, so sorting all would be a waste.
type keyHeap [][]byte

func (h *keyHeap) Len() int           { return len(*h) }
func (h *keyHeap) Less(i, j int) bool { return bytes.Compare((*h)[i], (*h)[j]) < 0 }
func (h *keyHeap) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }

// Push is never called, because the heap is complete before it is ordered.
func (*keyHeap) Push(any) {}

// Pop drops the last key, which the caller has already read.
func (h *keyHeap) Pop() any {
	*h = (*h)[:len(*h)-1]
	return nil
}

// keysAt finds the keys of span at rev in memory. It returns false if it cannot, or if a scan of Pebble is cheaper.
// With countOnly, the result lacks the deleted keys.
func (r *reader) keysAt(ctx context.Context, span keys.Span, rev int64, countOnly bool) (_ pastKeys, ok bool, _ error) {
	p := pastKeys{span: span, rev: rev}
	if r.st == nil {
		return p, false, nil
	}
	if span.IsPoint() {
		if it := r.get(span.Start); it != nil && it.create <= rev {
			p.count = 1
			return p, true, nil
		}
	}
	p.count = r.count(span)
	full, open := r.st.turnover.after(rev)
	if len(full) > fewBlocks+p.count/keysPerBlock || !r.st.turnover.complete(span, rev) {
		return p, false, nil
	}
	undo := func(key []byte, changed, create int64) {
		switch {
		case changed <= rev || !span.Contains(key):
		case create == 0:
			p.count--
		case create > rev || countOnly:
			p.count++
		default:
			p.count++
			p.deleted = append(p.deleted, key)
		}
	}
	for i := range full {
		full[i].each(undo)
		if i%blocksPerInterval != blocksPerInterval-1 {
			continue
		}
		if err := r.scanned(ctx); err != nil {
			return p, false, err
		}
	}
	open.each(undo)
	return p, true, nil
}

// blocksPerInterval is how many blocks of the turnover log count as ctxInterval scanned versions.
const blocksPerInterval = 8

// collectKeys passes c the versions of p's keys, until it is full. It reads Pebble only for keys that have changed since.
func (r *reader) collectKeys(ctx context.Context, p *pastKeys, c *pastCollector) (err error) {
	changed := changedVersions{r: r, span: p.span, rev: p.rev, anyDeleted: len(p.deleted) > 0}
	defer func() { err = closeAfter(&changed, err) }()
	n := 0
	// visit handles one key, of which it is the current version or nil.
	visit := func(key []byte, it *item) {
		switch {
		case it != nil && it.mod <= p.rev:
			c.current(it)
		case it == nil || it.create <= p.rev:
			err = changed.collect(ctx, key, c)
		}
		n++
		if n%ctxInterval == 0 && err == nil {
			err = r.scanned(ctx)
		}
	}
	more := func() bool { return err == nil && !c.full() }
	// visitDeleted handles the deleted keys up to limit, or all of them if that is nil.
	visitDeleted := func(limit []byte) {
		for len(p.deleted) > 0 && more() && (limit == nil || bytes.Compare(p.deleted[0], limit) <= 0) {
			visit(p.deleted[0], nil)
			heap.Pop(&p.deleted)
		}
	}
	heap.Init(&p.deleted)
	r.ascend(p.span, func(it *item) bool {
		visitDeleted(it.key())
		if more() {
			visit(it.key(), it)
		}
		return more()
	})
	visitDeleted(nil)
	return err
}

// changedVersions looks up the versions at rev of keys in span that have changed since, in key order. It opens Pebble
// at the first lookup.
type changedVersions struct {
	r    *reader
	span keys.Span
	rev  int64
	// anyDeleted is set if a key may have been deleted since rev.
	anyDeleted bool

	versions forward
	// journaled lists the versions that exist only in the journal, in key order.
	journaled []*item
}

func (f *changedVersions) open(ctx context.Context) (err error) {
	if f.anyDeleted {
		if f.journaled, err = f.r.deletedAfter(ctx, f.span, f.rev); err != nil {
			return err
		}
		slices.SortFunc(f.journaled, inStorageOrder)
	}
	iter, err := f.r.db.NewIter(f.r.layout.spanBounds(f.span))
	f.versions = newForward(iter)
	return err
}

// Close releases the Pebble iterator.
func (f *changedVersions) Close() error {
	if f.versions.Iterator == nil {
		return nil
	}
	return f.versions.Close()
}

// find returns the version of key, or a tombstone if there is none. It is valid until the next call.
func (f *changedVersions) find(ctx context.Context, key []byte) (version, error) {
	if f.versions.Iterator == nil {
		if err := f.open(ctx); err != nil {
			return version{}, err
		}
	}
	if i, ok := slices.BinarySearchFunc(f.journaled, key, func(it *item, key []byte) int { return bytes.Compare(it.key(), key) }); ok {
		return versionOf(f.journaled[i]), nil
	}
	r := f.r
	r.buf = r.layout.appendVersion(r.buf[:0], key, f.rev, maxSub)
	if !f.versions.to(r.buf) {
		return missing(key), f.versions.Error()
	}
	return versionOfKey(f.versions.Iterator, key, r.buf)
}

// collect passes c the version of a key that existed at f.rev.
func (f *changedVersions) collect(ctx context.Context, key []byte, c *pastCollector) error {
	v, err := f.find(ctx, key)
	if err != nil || v.dead {
		return fmt.Errorf("read %q at %d: %w", key, f.rev, cmp.Or(err, ErrCorrupt))
	}
	c.past(&v)
	return nil
}
