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

// findPast looks up the versions in span as of rev. If few keys have changed since, it starts from the current versions
// instead of scanning Pebble.
func (r *reader) findPast(ctx context.Context, span keys.Span, rev int64, req *pb.RangeRequest) (found, error) {
	c := r.newPastCollector(req)
	if r.pending == nil {
		changed, ok, err := r.changedSince(ctx, span, rev, fewChanges+r.count(span)/keysPerChange)
		if err != nil {
			return found{}, err
		}
		if ok {
			return c.result(r.findRecent(ctx, span, rev, changed, &c))
		}
	}
	var stopped error
	err := r.eachPast(ctx, span, rev, func(v *pastVersion) bool {
		c.past(v)
		if c.count%ctxInterval == 0 {
			stopped = r.scanned(ctx)
		}
		return stopped == nil
	})
	return c.result(cmp.Or(err, stopped))
}

// eagerBytes bounds the value bytes copied during a historical scan. Further values are loaded after charging the memory budget.
const eagerBytes = 256 << 10

// pastCollector gathers the results of a historical read.
type pastCollector struct {
	found
	// limit is the number of versions needed, or 0 for all. none omits all versions, and bare omits their values.
	limit      int
	none, bare bool
	// ranking, if not nil, collects the versions in place of found.items.
	ranking *ranking
	// copied counts the value bytes copied so far. Values up to revision stored are in Pebble and can be loaded later.
	// Newer values cannot, so the collector copies them even after it has reached eagerBytes.
	copied int
	stored int64
	// block and slab are preallocated memory for items and for their keys and values.
	block []item
	slab  slab
}

func (r *reader) newPastCollector(req *pb.RangeRequest) pastCollector {
	c := pastCollector{
		ranking: r.newRanking(req), stored: math.MaxInt64,
		limit: rangeLimit(req), none: req.CountOnly,
		bare: req.KeysOnly && req.SortTarget != pb.RangeRequest_VALUE, slab: slab{rest: math.MaxInt},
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
func (c *pastCollector) full() bool { return c.none || c.limit > 0 && len(c.items) == c.limit }

// past counts v, and collects a copy unless the collector is full.
func (c *pastCollector) past(v *pastVersion) {
	c.count++
	if c.full() {
		return
	}
	if len(c.block) == 0 {
		c.block = make([]item, 32)
	}
	it := &c.block[0]
	c.block = c.block[1:]
	*it = newItem(c.slab.clone(v.key), v.at, v.rec)
	if !c.bare && (c.copied+len(v.rec.value) <= eagerBytes || v.at.rev > c.stored || v.young) {
		c.copied += len(v.rec.value)
		it.value = c.slab.clone(v.rec.value)
	}
	c.current(it)
}

// current collects an immutable version without copying or counting it.
func (c *pastCollector) current(it *item) {
	switch {
	case c.full():
	case c.ranking != nil:
		c.ranking.offer(it)
	default:
		c.items = append(c.items, it)
	}
}

// pastVersion is the version of a key as of some revision. Its slices are valid only until the scan advances.
type pastVersion struct {
	key []byte
	at  stamp
	rec record
	// young is set if the version may exist only in the journal, so that loadValue could not find it.
	young bool
}

// pastOf converts an item, whose value must be in memory.
func pastOf(it *item) *pastVersion {
	return &pastVersion{key: it.key, at: it.stamp(), young: it.young, rec: record{
		dead: it.dead, create: it.create, version: it.version, lease: it.lease, value: it.value,
	}}
}

// item returns a deep copy of v, including its value.
func (v *pastVersion) item() *item {
	it := newItem(bytes.Clone(v.key), v.at, v.rec)
	it.value = bytes.Clone(v.rec.value)
	return &it
}

// eachPast calls fn for each key in span that existed at rev, in key order, until fn returns false.
func (r *reader) eachPast(ctx context.Context, span keys.Span, rev int64, fn func(*pastVersion) bool) error {
	return r.eachPastOrDead(ctx, span, rev, func(v *pastVersion) bool { return v.rec.dead || fn(v) })
}

// eachPastOrDead calls fn in key order for the versions in span as of rev, including any tombstones, until fn returns false.
func (r *reader) eachPastOrDead(ctx context.Context, span keys.Span, rev int64, fn func(*pastVersion) bool) error {
	if span.Empty() {
		return nil
	}
	over, err := r.overlay(ctx, span, rev)
	if err != nil {
		return err
	}
	stopped := false
	emit := func(v *pastVersion) bool {
		stopped = !fn(v)
		return !stopped
	}
	err = r.scanPast(ctx, span, rev, func(v *pastVersion) bool {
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
func (r *reader) overlay(ctx context.Context, span keys.Span, rev int64) ([]*pastVersion, error) {
	items, err := r.journaledAt(ctx, span, rev)
	if err != nil {
		return nil, err
	}
	if r.pending != nil && rev > r.pending.base {
		for _, c := range r.pending.changes {
			if c.it.mod <= rev && span.Contains(c.it.key) {
				items = append(items, c.it)
			}
		}
	}
	slices.SortFunc(items, inStorageOrder)
	items = slices.CompactFunc(items, func(a, b *item) bool { return bytes.Equal(a.key, b.key) })
	over := make([]*pastVersion, len(items))
	for i, it := range items {
		over[i] = pastOf(it)
	}
	return over, nil
}

// scanPast calls fn for the newest stored version up to rev of each key in
// span, tombstones included, until fn returns false.
func (r *reader) scanPast(ctx context.Context, span keys.Span, rev int64, fn func(*pastVersion) bool) (err error) {
	opts := r.layout.versionBounds()
	opts.LowerBound = r.layout.appendVersions(nil, span.Start)
	if !span.Unbounded() {
		opts.UpperBound = r.layout.appendVersions(nil, span.End)
	}
	iter, err := r.db.NewIter(opts)
	if err != nil {
		return fmt.Errorf("read past: %w", err)
	}
	defer func() { err = closeAfter(iter, err) }()
	f := newForward(iter)
	var v pastVersion
	var next []byte
	n := 0
	for ok := f.First(); ok; ok = f.to(next) {
		n++
		if n%ctxInterval == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		var head []byte
		if v.key, head, v.at, err = r.layout.splitVersion(v.key[:0], f.Key()); err != nil {
			return err
		}
		next = append(next[:0], head...)
		if v.at.rev > rev {
			next = keys.AppendUint32Desc(keys.AppendInt64Desc(next, rev), maxSub)
			continue
		}
		b, err := f.ValueAndErr()
		if err != nil {
			return fmt.Errorf("read past of %q: %w", v.key, err)
		}
		if v.rec, err = decodeRecord(b); err != nil {
			return fmt.Errorf("read past of %q: %w", v.key, err)
		}
		if !fn(&v) {
			return nil
		}
		// Skip this key's older versions, and no other key's, by incrementing the terminator that ends the escaped key.
		next[len(next)-1]++
	}
	return f.Error()
}
