package mvcc

import (
	"bytes"
	"cmp"
	"iter"
	"slices"
)

// overflow holds the records that a Writer keeps out of its batch. A small command can change any number of
// keys, and Pebble panics if a batch reaches 4 GiB. The records refer to items that the Writer holds
// anyway, and are encoded one at a time.
type overflow struct {
	// limit is the size at which the batch is full; 0 for none.
	limit    int
	versions []*item
	runs     []run
}

// LimitBatch keeps versions and history out of the batch once it has grown to size bytes. The caller must
// commit the records of Overflow atomically with the batch.
func (w *Writer) LimitBatch(size int) { w.overflow.limit = size }

func (w *Writer) overflows() bool { return w.overflow.limit > 0 && w.batch.Len() >= w.overflow.limit }

// Overflow returns the Pebble keys and values that LimitBatch kept out of the batch, in key order, or nil if
// there are none. None of the keys is in the batch. Each pair is valid until the next. Overflow is called
// between Finish and Publish.
func (w *Writer) Overflow() iter.Seq2[[]byte, []byte] {
	o := &w.overflow
	if len(o.versions)+len(o.runs) == 0 {
		return nil
	}
	byStamp := func(a, b *item) int { return cmp.Or(cmp.Compare(a.mod, b.mod), cmp.Compare(a.sub, b.sub)) }
	slices.SortFunc(o.runs, func(a, b run) int { return byStamp(a.items[0], b.items[0]) })
	slices.SortFunc(o.versions, func(a, b *item) int { return cmp.Or(bytes.Compare(a.key, b.key), byStamp(b, a)) })
	return func(yield func(key, value []byte) bool) {
		var key, value []byte
		for _, r := range o.runs { // spaceHistory sorts before spaceVersions
			if key, value = r.appendEntry(w.layout, key[:0], value[:0]); !yield(key, value) {
				return
			}
		}
		for _, it := range o.versions {
			key, value = w.layout.appendVersion(key[:0], it.key, it.mod, it.sub), appendRecord(value[:0], it, it.value)
			if !yield(key, value) {
				return
			}
		}
	}
}
