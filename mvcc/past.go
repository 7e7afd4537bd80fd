package mvcc

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// findPast passes c the versions in span as of rev, and returns its result. If it can, it starts from the current keys
// instead of scanning Pebble.
func (r *reader) findPast(ctx context.Context, span keys.Span, rev int64, c *pastCollector) (found, error) {
	p, ok, err := r.keysAt(ctx, span, rev, c.none)
	switch {
	case err != nil:
	case ok:
		if !c.none {
			err = r.collectKeys(ctx, &p, c)
		}
		c.count = p.count
	case c.none:
		c.count, err = r.countStored(ctx, span, rev)
	default:
		err = r.collectStored(ctx, span, rev, c)
		if err == nil && c.full() && !c.uncounted {
			var rest int
			rest, err = r.countStored(ctx, keys.Span{Start: keys.Next(c.items[len(c.items)-1].key()), End: span.End}, rev)
			c.count += rest
		}
	}
	return c.result(err)
}

// collectStored passes c the versions in span as of rev from a scan of Pebble, until it is full or, if it only counts, to the end.
func (r *reader) collectStored(ctx context.Context, span keys.Span, rev int64, c *pastCollector) error {
	var stopped error
	err := r.eachPastOrDead(ctx, span, rev, func(v *version) bool {
		if v.dead {
			return true
		}
		c.past(v)
		if c.count%ctxInterval == 0 {
			stopped = r.scanned(ctx)
		}
		return stopped == nil && (c.none || !c.full())
	})
	return cmp.Or(err, stopped)
}

// eagerBytes bounds the value bytes copied during a historical scan. Further values are loaded after charging the memory budget.
const eagerBytes = 256 << 10

// pastCollector gathers the results of a historical read.
type pastCollector struct {
	found
	// limit is the number of versions needed, or 0 for all. none omits all versions, and bare omits their values.
	limit      int
	none, bare bool
	// maxBytes, unless 0, makes the collector full with the second or later version that takes size above it. size is the
	// logical size of the versions so far, less their values if bare is set.
	maxBytes, size int64
	// uncounted is set if the caller needs no count.
	uncounted bool
	// ranking, if not nil, collects the versions in place of found.items.
	ranking *ranking
	// copied counts the value bytes copied so far. Values up to revision stored are in Pebble and can be loaded later.
	// Newer values cannot, so the collector copies them even after it has reached eagerBytes.
	copied int
	stored int64
}

func (r *reader) newPastCollector(req *pb.RangeRequest) *pastCollector {
	c := &pastCollector{
		ranking: r.newRanking(req), stored: math.MaxInt64,
		limit: rangeLimit(req), none: req.CountOnly,
		bare: req.KeysOnly && req.SortTarget != pb.RangeRequest_VALUE,
	}
	if r.pending != nil {
		c.stored = r.pending.base
	}
	return c
}

// result returns the outcome of a scan that ended with err.
func (c *pastCollector) result(err error) (found, error) {
	if err == nil && c.ranking != nil {
		c.items, err = c.ranking.items()
	}
	return c.found, err
}

// full reports whether further versions only need to be counted.
func (c *pastCollector) full() bool {
	return c.none || c.limit > 0 && len(c.items) == c.limit || c.maxBytes > 0 && c.size > c.maxBytes && len(c.items) > 1
}

// past counts v, and collects a copy unless the collector is full.
func (c *pastCollector) past(v *version) {
	c.count++
	if c.full() {
		return
	}
	var value []byte
	if !c.bare && (c.copied+len(v.value) <= max(eagerBytes, int(c.maxBytes)) || v.mod > c.stored || v.journaled) {
		c.copied += len(v.value)
		value = v.value
	}
	c.current(newItem(v.header, v.key, value))
}

// current collects an immutable version without copying or counting it.
func (c *pastCollector) current(it *item) {
	switch {
	case c.full():
	case c.ranking != nil:
		c.ranking.offer(it)
	default:
		c.items, c.size = append(c.items, it), c.size+it.chunkBytes(c.bare)
	}
}

// eachPastOrDead calls fn in key order for the versions in span as of rev, including any tombstones, until fn returns false.
func (r *reader) eachPastOrDead(ctx context.Context, span keys.Span, rev int64, fn func(*version) bool) error {
	if span.Empty() {
		return nil
	}
	over, err := r.overlay(ctx, span, rev)
	if err != nil {
		return err
	}
	stopped := false
	emit := func(v *version) bool {
		stopped = !fn(v)
		return !stopped
	}
	err = r.scanPast(ctx, span, rev, func(v *version) bool {
		for len(over) > 0 && bytes.Compare(over[0].key, v.key) < 0 {
			if !emit(over[0]) {
				return false
			}
			over = over[1:]
		}
		if len(over) > 0 && bytes.Equal(over[0].key, v.key) {
			v, over = over[0], over[1:]
		}
		return emit(v)
	})
	for err == nil && !stopped && len(over) > 0 {
		emit(over[0])
		over = over[1:]
	}
	return err
}

// overlay returns, in key order, the versions in span as of rev that have no record in Pebble: those in the journal,
// and those of the running batch.
func (r *reader) overlay(ctx context.Context, span keys.Span, rev int64) ([]*version, error) {
	items, err := r.journaledAt(ctx, span, rev)
	if err != nil {
		return nil, err
	}
	if r.pending != nil && rev > r.pending.base {
		for _, c := range r.pending.changes {
			if c.it.mod <= rev && span.Contains(c.it.key()) {
				items = append(items, c.it)
			}
		}
	}
	slices.SortFunc(items, inStorageOrder)
	items = slices.CompactFunc(items, func(a, b *item) bool { return bytes.Equal(a.key(), b.key()) })
	over := make([]*version, len(items))
	for i, it := range items {
		over[i] = new(versionOf(it))
		over[i].value, _ = r.inMemory(it)
	}
	return over, nil
}

// scanPast calls fn for the newest stored version up to rev of each key in
// span, tombstones included, until fn returns false.
func (r *reader) scanPast(ctx context.Context, span keys.Span, rev int64, fn func(*version) bool) (err error) {
	iter, err := r.db.NewIter(r.layout.spanBounds(span))
	if err != nil {
		return fmt.Errorf("read past: %w", err)
	}
	defer func() { err = closeAfter(iter, err) }()
	f := newForward(iter)
	var v version
	var next []byte
	n := 0
	for ok := f.First(); ok; ok = f.to(next) {
		n++
		if n%ctxInterval == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		key, head, at, err := r.layout.splitVersion(v.key[:0], f.Key())
		if err != nil {
			return err
		}
		v.key, next = key, append(next[:0], head...)
		if at.rev > rev {
			next = keys.AppendUint32Desc(keys.AppendInt64Desc(next, rev), maxSub)
			continue
		}
		if v, err = readVersion(iter, key, at); err != nil {
			return fmt.Errorf("read past of %q: %w", key, err)
		}
		if !fn(&v) {
			return nil
		}
		// Skip this key's older versions, and no other key's, by incrementing the terminator that ends the escaped key.
		next[len(next)-1]++
	}
	return f.Error()
}
