package mvcc

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// An entry of the history index lists one change, or a run of consecutive changes by one command. Its storage key has
// the first change's stamp and, for a run, the count. Its value is the changed key, or a run's length-prefixed keys.

// maxRun and maxRunBytes bound an entry's changes and the size of its value. A single key may exceed maxRunBytes.
const (
	maxRun      = 128
	maxRunBytes = 16 << 10
)

// run is the changes of one history entry.
type run struct {
	items []*item
	// size is the total length of the length-prefixed keys.
	size int
}

// storageLen returns the lengths of the entry's storage key and value.
func (r *run) storageLen(l layout) (key, value int) {
	if len(r.items) == 1 {
		return l.historyLen(), len(r.items[0].key())
	}
	return l.historyLen() + runLen, r.size
}

// appendEntry appends the entry's storage key and value.
func (r *run) appendEntry(l layout, key, value []byte) (k, v []byte) {
	key = l.appendHistory(key, r.items[0].stamp())
	if len(r.items) == 1 {
		return key, append(value, r.items[0].key()...)
	}
	for _, it := range r.items {
		value = appendSized(value, it.key())
	}
	return keys.AppendUint32(key, uint32(len(r.items))), value
}

// addToHistory appends a change to the current history entry, or starts a new entry.
func (w *Writer) addToHistory(it *item) {
	r := &w.run
	if n := len(r.items); n > 0 && (it.stamp() != r.items[0].stamp().plus(uint32(n)) || n == maxRun || r.size+int(it.keyLen) > maxRunBytes) {
		w.endRun()
	}
	r.items = append(r.items, it)
	r.size += uvarintLen(uint64(it.keyLen)) + int(it.keyLen)
}

// endRun completes the current history entry.
func (w *Writer) endRun() {
	if len(w.run.items) > 0 {
		key, value := w.run.storageLen(w.layout)
		to := w.destination()
		to.runs, to.bytes, w.run = append(to.runs, w.run), to.bytes+key+value, run{}
	}
}

// history iterates over the changes in the history index, oldest first.
type history struct {
	iter    *pebble.Iterator
	l       layout
	started bool
	// at and key describe the current change. key is valid until the iterator advances.
	at  stamp
	key []byte
	// left is how many further changes the current entry has, and list their keys.
	left uint32
	list []byte
	// err is the error that ended the iteration, if any.
	err error
}

// openHistory returns an iterator over the changes between stamp from and revision rev, inclusive. from must not be in
// the middle of an entry. The caller must close the iterator.
func openHistory(db *pebble.DB, l layout, from stamp, rev int64) (*history, error) {
	iter, err := db.NewIter(l.historyBounds(from, rev))
	if err != nil {
		return nil, fmt.Errorf("read history: %w", err)
	}
	return &history{iter: iter, l: l}, nil
}

// Close releases the Pebble iterator.
func (h *history) Close() error { return h.iter.Close() }

// next goes to the next change. It returns false at the end and after an error.
func (h *history) next() bool {
	if h.left > 0 {
		h.left--
		h.at = h.at.next()
		return h.cut()
	}
	move := h.iter.Next
	if !h.started {
		h.started, move = true, h.iter.First
	}
	if !move() {
		h.err = h.iter.Error()
		return false
	}
	return h.entry()
}

// entry decodes the entry at the iterator's position, and moves to its first change.
func (h *history) entry() bool {
	at, n, err := h.l.splitHistory(h.iter.Key())
	if err == nil {
		h.at = at
		h.list, err = h.iter.ValueAndErr()
	}
	switch {
	case err != nil:
		h.err = err
		return false
	case n == 1:
		h.key, h.list = h.list, nil
		return true
	}
	h.left = n - 1
	return h.cut()
}

// cut decodes the next key of a run.
func (h *history) cut() bool {
	key, rest, err := cutSized(h.list)
	if err != nil {
		h.err = fmt.Errorf("read history at %d: %w", h.at.rev, ErrCorrupt)
		return false
	}
	h.key, h.list = key, rest
	return true
}
