package mvcc

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// A historical read undoes recent changes, instead of scanning Pebble, if they number at most fewChanges + n/keysPerChange for
// a span of n keys. Looking up one old version costs about as much as scanning keysPerChange versions.
const (
	fewChanges    = 16
	keysPerChange = 8
)

// changedSince returns the sorted keys in span that changed after rev. It gives up and returns false if it would have
// to examine more than about limit changes, including those outside span.
func (r *reader) changedSince(ctx context.Context, span keys.Span, rev int64, limit int) (changed [][]byte, ok bool, err error) {
	h, err := openHistory(r.db, r.layout, stamp{rev: rev + 1}, r.top)
	if err != nil {
		return nil, false, err
	}
	defer func() { err = closeAfter(h, err) }()
	s := slab{rest: math.MaxInt}
	for n := 1; h.next(); n++ {
		if n > limit {
			return nil, false, nil
		}
		if n%ctxInterval == 0 && ctx.Err() != nil {
			return nil, false, ctx.Err()
		}
		if span.Contains(h.key) {
			changed = append(changed, s.clone(h.key))
		}
	}
	scan := journalScan{span: span, from: rev + 1, to: r.top, maxWork: min(limit, math.MaxInt/(2*journalPerRecord))*journalPerRecord + 2*indexWork}
	err = r.scanJournal(ctx, &scan, func(c *journalChange) bool {
		changed = append(changed, s.clone(c.key))
		return true
	})
	if err != nil || scan.from <= scan.to {
		return nil, false, err
	}
	slices.SortFunc(changed, bytes.Compare)
	return slices.CompactFunc(changed, bytes.Equal), true, h.err
}

// findRecent passes c the versions in span as of rev. changed must list exactly the keys that have changed since.
func (r *reader) findRecent(ctx context.Context, span keys.Span, rev int64, changed [][]byte, c *pastCollector) (err error) {
	f, err := r.openChanged(ctx, span, rev)
	if err != nil {
		return fmt.Errorf("read past: %w", err)
	}
	defer func() { err = closeAfter(f, err) }()
	// The closure removes the first key from changed, and collects that key's version as of rev.
	then := func() error {
		v, err := r.versionAt(f, changed[0], rev)
		if err != nil {
			return fmt.Errorf("read past of %q: %w", changed[0], err)
		}
		if !v.dead {
			c.past(&v)
		}
		changed = changed[1:]
		return nil
	}
	// Count the unchanged keys up front, so that the walk can stop at the limit.
	c.count = r.count(span)
	for _, key := range changed {
		if r.get(key) != nil {
			c.count--
		}
	}
	n := 0
	r.ascend(span, func(it *item) bool {
		n++
		if n%ctxInterval == 0 {
			err = r.scanned(ctx)
		}
		for err == nil && len(changed) > 0 && bytes.Compare(changed[0], it.key()) < 0 {
			err = then()
		}
		switch {
		case err != nil:
		case len(changed) > 0 && bytes.Equal(changed[0], it.key()):
			err = then()
		default:
			c.current(it)
		}
		return err == nil && !c.full()
	})
	for err == nil && len(changed) > 0 {
		err = then()
	}
	return err
}

// changedVersions looks up the earlier versions of keys that have changed since a revision.
type changedVersions struct {
	forward

	// journaled lists the versions that exist only in the journal, in key order.
	journaled []*item
}

// openChanged prepares for calls of versionAt on the keys in span that changed after rev. The caller closes the result.
func (r *reader) openChanged(ctx context.Context, span keys.Span, rev int64) (*changedVersions, error) {
	journaled, err := r.deletedAfter(ctx, span, rev)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(journaled, inStorageOrder)
	iter, err := r.db.NewIter(r.layout.versionBounds())
	return &changedVersions{newForward(iter), journaled}, err
}

// versionAt returns the newest version of key up to rev, or a tombstone if there is none. It is valid until f moves.
func (r *reader) versionAt(f *changedVersions, key []byte, rev int64) (version, error) {
	if i, ok := slices.BinarySearchFunc(f.journaled, key, func(it *item, key []byte) int { return bytes.Compare(it.key(), key) }); ok {
		return versionOf(f.journaled[i]), nil
	}
	r.buf = r.layout.appendVersion(r.buf[:0], key, rev, maxSub)
	if !f.to(r.buf) {
		return missing(key), f.Error()
	}
	return versionOfKey(f.Iterator, key, r.buf)
}
