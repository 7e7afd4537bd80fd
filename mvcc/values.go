package mvcc

import (
	"bytes"
	"context"
	"fmt"
	"slices"
)

// minWalk is the number of values at which one iterator pass becomes cheaper than separate Pebble lookups.
const minWalk = 4

// values returns the values of items, in their order. They must not be changed.
func (r *reader) values(ctx context.Context, items []*item) ([][]byte, error) {
	values := make([][]byte, len(items))
	var missing []int
	size := 0
	for i, it := range items {
		if v, ok := r.inMemory(it); ok {
			values[i] = v
			continue
		}
		if missing == nil {
			missing = make([]int, 0, len(items)-i)
		}
		missing = append(missing, i)
		size += int(it.size)
	}
	if len(missing) >= minWalk {
		byKey := func(a, b int) int { return bytes.Compare(items[a].key(), items[b].key()) }
		if !slices.IsSortedFunc(missing, byKey) {
			slices.SortFunc(missing, byKey)
		}
		return values, r.walkValues(ctx, items, missing, values, size)
	}
	for _, i := range missing {
		v, err := r.loadValue(items[i])
		if err != nil {
			return nil, err
		}
		values[i] = v
	}
	return values, nil
}

// walkValues loads the value of items[i] into values[i] for each i in missing, which must be in key order. size is the
// total length of these values.
func (r *reader) walkValues(ctx context.Context, items []*item, missing []int, values [][]byte, size int) (err error) {
	opts := r.layout.versionBounds()
	opts.LowerBound = r.layout.appendVersions(nil, items[missing[0]].key())
	iter, err := r.db.NewIter(opts)
	if err != nil {
		return fmt.Errorf("read values: %w", err)
	}
	defer func() { err = closeAfter(iter, err) }()
	f := newForward(iter)
	s := slab{rest: size}
	for n, i := range missing {
		if n%ctxInterval == ctxInterval-1 && ctx.Err() != nil {
			return ctx.Err()
		}
		it := items[i]
		r.buf = r.layout.appendVersion(r.buf[:0], it.key(), it.mod, it.sub)
		if !f.to(r.buf) || !bytes.Equal(f.Key(), r.buf) {
			if err := f.Error(); err != nil {
				return fmt.Errorf("read values: %w", err)
			}
			return fmt.Errorf("read value of %q at %d: no version: %w", it.key(), it.mod, ErrCorrupt)
		}
		b, err := f.ValueAndErr()
		if err != nil {
			return fmt.Errorf("read value of %q at %d: %w", it.key(), it.mod, err)
		}
		v, err := valueOf(it, b)
		if err != nil {
			return err
		}
		values[i] = s.clone(v)
	}
	return nil
}

// value returns a version's value, from memory or Pebble. The result must not be changed.
func (r *reader) value(it *item) ([]byte, error) {
	if v, ok := r.inMemory(it); ok {
		return v, nil
	}
	return r.loadValue(it)
}

// inMemory returns a version's value if it is available without reading Pebble.
func (r *reader) inMemory(it *item) (value []byte, ok bool) {
	if it.loaded {
		return it.value(), true
	}
	value, ok = r.unstored[it]
	return value, ok
}

// newVersion returns a version with its value. If the value is longer than limit, only this reader has it.
func (r *reader) newVersion(h header, key, value []byte, limit int) *item {
	h.size = int32(len(value))
	if len(value) <= limit {
		return newItem(h, key, value)
	}
	if r.unstored == nil {
		r.unstored = make(map[*item][]byte)
	}
	it := newItem(h, key, nil)
	r.unstored[it] = value
	return it
}

// loadValue reads a version's value from Pebble.
func (r *reader) loadValue(it *item) ([]byte, error) { return r.loadValueUpTo(it, int(it.size)) }

// valueHasPrefix reports whether a version's value begins with prefix.
func (r *reader) valueHasPrefix(it *item, prefix []byte) (_ bool, err error) {
	head, ok := r.inMemory(it)
	if !ok {
		head, err = r.loadValueUpTo(it, len(prefix))
	}
	return bytes.HasPrefix(head, prefix), err
}

// loadValueUpTo reads at most the first n bytes of a version's value from Pebble.
func (r *reader) loadValueUpTo(it *item, n int) (value []byte, err error) {
	r.buf = r.layout.appendVersion(r.buf[:0], it.key(), it.mod, it.sub)
	b, closer, err := r.db.Get(r.buf)
	if err != nil {
		return nil, fmt.Errorf("read value of %q at %d: %w", it.key(), it.mod, err)
	}
	defer func() { err = closeAfter(closer, err) }()
	v, err := valueOf(it, b)
	return bytes.Clone(v[:min(n, len(v))]), err
}

// valueOf extracts the value from b, a version's encoded record, and checks its length.
func valueOf(it *item, b []byte) ([]byte, error) {
	rec, err := decodeRecord(b)
	if err != nil {
		return nil, fmt.Errorf("read value of %q at %d: %w", it.key(), it.mod, err)
	}
	if len(rec.value) != int(it.size) {
		return nil, fmt.Errorf("read value of %q at %d: %d bytes, not %d: %w", it.key(), it.mod, len(rec.value), it.size, ErrCorrupt)
	}
	return rec.value, nil
}

// slabSize is the maximum size of a slab's buffers.
const slabSize = 32 << 10

// slab packs small copies into shared buffers to save allocations. Retaining one copy retains its whole buffer.
type slab struct {
	free []byte
	// rest is an upper bound on the bytes still to be copied.
	rest int
}

func (s *slab) clone(b []byte) []byte {
	if len(b) > slabSize/4 {
		s.rest -= len(b)
		return bytes.Clone(b)
	}
	if len(b) > cap(s.free)-len(s.free) {
		s.free = make([]byte, 0, max(len(b), min(s.rest, slabSize)))
	}
	s.rest -= len(b)
	n := len(s.free)
	s.free = append(s.free, b...)
	return s.free[n:len(s.free):len(s.free)]
}
