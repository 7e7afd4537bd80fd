package mvcc

import (
	"bytes"
	"cmp"
	"slices"
)

// maxSortedBytes is the size at which a Writer moves its records into the batch.
const maxSortedBytes = 1 << 20

// records are versions and history entries that are not encoded yet.
type records struct {
	versions []*item
	runs     []run
	// bytes is the total length of the Pebble keys and values that the records will encode to.
	bytes int
}

// sort puts the records in the order of their Pebble keys. All runs sort before all versions.
func (r *records) sort() {
	slices.SortFunc(r.runs, func(a, b run) int { return byStamp(a.items[0], b.items[0]) })
	slices.SortFunc(r.versions, inStorageOrder)
}

func byStamp(a, b *item) int { return cmp.Or(cmp.Compare(a.mod, b.mod), cmp.Compare(a.sub, b.sub)) }

// inStorageOrder orders versions by key, and newest first.
func inStorageOrder(a, b *item) int { return cmp.Or(bytes.Compare(a.key(), b.key()), byStamp(b, a)) }

// destination returns the list for the next record.
func (w *Writer) destination() *records {
	if limit := w.overflow.limit; limit > 0 && w.batch.Len()+w.unsorted.bytes >= limit {
		return &w.overflow.records
	}
	return &w.unsorted
}

// storeVersion writes a version, without its entry in the history.
func (w *Writer) storeVersion(it *item) error {
	to := w.destination()
	to.versions, to.bytes = append(to.versions, it), to.bytes+w.layout.versionLen(it.key())+recordLen(&it.header)
	if w.unsorted.bytes < maxSortedBytes {
		return nil
	}
	return w.storeRecords()
}

// storeRecords moves the collected records into the batch in key order. Pebble's memtable then appends history
// without a search, and the searches for versions share their paths.
func (w *Writer) storeRecords() error {
	r := &w.unsorted
	r.sort()
	for _, entry := range r.runs {
		d := w.batch.SetDeferred(entry.storageLen(w.layout))
		entry.appendEntry(w.layout, d.Key[:0], d.Value[:0])
		if err := d.Finish(); err != nil {
			return err
		}
	}
	for _, it := range r.versions {
		d := w.batch.SetDeferred(w.layout.versionLen(it.key()), recordLen(&it.header))
		w.layout.appendVersion(d.Key[:0], it.key(), it.mod, it.sub)
		value, _ := w.inMemory(it)
		appendRecord(d.Value[:0], &it.header, value)
		if err := d.Finish(); err != nil {
			return err
		}
	}
	*r = records{versions: r.versions[:0], runs: r.runs[:0]}
	return nil
}
