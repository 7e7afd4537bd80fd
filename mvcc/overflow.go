package mvcc

import "iter"

// overflow holds the records that a Writer keeps out of its batch. A small command can change any number of
// keys, and Pebble panics if a batch reaches 4 GiB. The records refer to items that the Writer holds
// anyway, and are encoded one at a time.
type overflow struct {
	records

	// limit is the size at which the batch is full; 0 for none.
	limit int
}

// LimitBatch keeps versions and history out of the batch once it has grown to size bytes. The caller must
// commit the records of Overflow atomically with the batch.
func (w *Writer) LimitBatch(size int) { w.overflow.limit = size }

// Overflow returns the Pebble keys and values that LimitBatch kept out of the batch, in key order, or nil if
// there are none. None of the keys is in the batch. Each pair is valid until the next. Overflow is called
// between Finish and Publish.
func (w *Writer) Overflow() iter.Seq2[[]byte, []byte] {
	o := &w.overflow
	if len(o.versions)+len(o.runs) == 0 {
		return nil
	}
	o.sort()
	return func(yield func(key, value []byte) bool) {
		var key, value []byte
		for _, r := range o.runs { // spaceHistory sorts before spaceVersions
			key, value = r.appendEntry(w.layout, key[:0], value[:0])
			if !yield(key, value) {
				return
			}
		}
		for _, it := range o.versions {
			unencoded, _ := w.inMemory(it)
			key, value = w.layout.appendVersion(key[:0], it.key(), it.mod, it.sub), appendRecord(value[:0], &it.header, unencoded)
			if !yield(key, value) {
				return
			}
		}
	}
}
