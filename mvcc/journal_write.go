package mvcc

import (
	"bytes"
	"cmp"

	"github.com/tidwall/btree"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

const (
	// maxYoungBytes bounds the key and value of a young key, which stay in memory.
	maxYoungBytes = 1 << 10
	// blockOverhead and segmentKeyOverhead are the extra bytes that each block and each distinct key count toward a segment's
	// limits. They account for the cost of reading the block, and of keeping the key in memory.
	blockOverhead, segmentKeyOverhead = 128, 48
)

// journalLimits are the sizes in bytes at which a block, an index record and a segment are full. Tests lower them.
type journalLimits struct {
	block, indexRecord int
	// A segment is sealed when its blocks reach segment bytes, or its distinct keys reach segmentKeys bytes.
	segment, segmentKeys int
}

var defaultJournalLimits = journalLimits{block: 16 << 10, indexRecord: 2 << 10, segment: 4 << 20, segmentKeys: 512 << 10}

// keySet is a copy-on-write set of keys.
type keySet = btree.BTreeG[[]byte]

func newKeySet() *keySet {
	return btree.NewBTreeGOptions(func(a, b []byte) bool { return bytes.Compare(a, b) < 0 }, btree.Options{Degree: treeDegree, NoLocks: true})
}

// journalTail is the mutable end of the journal. Only the apply goroutine uses it.
type journalTail struct {
	journal

	// bytes and keyBytes are the sizes of the open segment's blocks and of its distinct keys. They decide when it is sealed.
	bytes, keyBytes int
	// block has the changes that are not in the batch yet.
	block []byte
}

// addKey adds a key to the open segment.
func (t *journalTail) addKey(key []byte) {
	if _, ok := t.open.Get(key); !ok {
		t.open.Set(bytes.Clone(key))
		t.keyBytes += len(key) + segmentKeyOverhead
	}
}

// published returns an immutable copy of the journal's state for readers. cur is the key tree that is published with it.
func (t *journalTail) published(cur *tree) *journal {
	j := t.journal
	j.cur, j.open = cur, t.open.Copy()
	return &j
}

// mayBeYoung reports whether a put with n bytes of key and value, which supersedes old, can go into the journal.
func (w *Writer) mayBeYoung(old *item, n int) bool {
	return old == nil && w.shortLived && n <= maxYoungBytes
}

// store writes a version that supersedes old, or holds it back as a candidate for the journal. newest is true if the
// change raised the store's revision.
func (w *Writer) store(it, old *item, newest bool) error {
	if err := w.storeCandidate(it.mod); err != nil {
		return err
	}
	creates := w.mayBeYoung(old, int(it.keyLen)+int(it.size))
	if newest && it.sub == 0 && (creates || it.dead && w.s.tail.young(old)) {
		w.candidate = change{it, old}
		return nil
	}
	return w.storeRecordsOf(it, old)
}

// storeCandidate appends the held-back change (w.candidate) to the journal. next is the revision of the following change. If
// both share a revision, it writes ordinary records instead: a journaled change must be alone in its revision.
func (w *Writer) storeCandidate(next int64) error {
	c, t := w.candidate, &w.s.tail
	if c.it == nil {
		return nil
	}
	w.candidate = (change{})
	if c.it.mod == next {
		return w.storeRecordsOf(c.it, c.prev)
	}
	created, previous := cmp.Or(c.prev, c.it), t.last
	c.it.journaled = !c.it.dead
	if c.it.journaled || created.mod <= t.sealed {
		t.addKey(created.key())
	}
	if len(t.block) == 0 {
		previous = 0
	}
	t.block, t.last = appendJournalChange(t.block, previous, c.it.mod, created), c.it.mod
	if len(t.block) < w.s.journalLimits.block {
		return nil
	}
	return w.storeBlock()
}

// storeRecordsOf writes a version and its history entry. It first promotes old if that is young.
func (w *Writer) storeRecordsOf(it, old *item) error {
	if old != nil && w.s.tail.young(old) {
		if err := w.storeRecordsOf(old, nil); err != nil {
			return err
		}
	}
	if err := w.storeVersion(it); err != nil {
		return err
	}
	w.addToHistory(it)
	return nil
}

func (w *Writer) storeBlock() error {
	t := &w.s.tail
	block := t.block
	if len(block) == 0 {
		return nil
	}
	t.block, t.bytes = block[:0], t.bytes+len(block)+blockOverhead
	return w.batch.Set(w.layout.journalKey(journalBlocks, t.last), block, nil)
}

// finishJournal writes the batch's last block, and drops the long values of keys that did not go into the journal after all.
// It promotes the keys that a compaction has reached, and seals a full segment.
func (w *Writer) finishJournal() error {
	if err := cmp.Or(w.storeCandidate(0), w.storeBlock()); err != nil {
		return err
	}
	for _, c := range w.pending.changes {
		if !c.it.journaled {
			w.dropLongValue(c.it)
		}
	}
	if w.compact != w.s.state.Load().compact {
		if _, err := w.promote(w.compact); err != nil {
			return err
		}
	}
	if t, limits := &w.s.tail, &w.s.journalLimits; t.bytes >= limits.segment || t.keyBytes >= limits.segmentKeys {
		return w.seal()
	}
	return nil
}

// promote writes version and history records for the young keys created at or before upTo, and returns the remaining young
// keys. It must run after the batch's last command: it drops long values from memory before they are readable in Pebble.
func (w *Writer) promote(upTo int64) (staying [][]byte, _ error) {
	for _, it := range w.s.tail.youngIn(keys.Span{}) {
		if it.mod > upTo {
			staying = append(staying, it.key())
			continue
		}
		if err := w.storeRecordsOf(it, nil); err != nil {
			return nil, err
		}
		w.dropLongValue(it)
		w.promoted = true
	}
	w.s.tail.promoted = max(w.s.tail.promoted, upTo)
	return staying, nil
}

// dropLongValue removes a long value from memory, if its version is still current.
func (w *Writer) dropLongValue(it *item) {
	if it.hasLongValue() && w.get(it.key()) == it {
		w.cur.SetHint(it.withValue(nil), &w.hint)
	}
}

// seal closes the open segment, and promotes the young keys of the one before.
func (w *Writer) seal() error {
	t := &w.s.tail
	staying, err := w.promote(t.sealed)
	if err != nil {
		return err
	}
	var record []byte
	for i, key := range t.open.Items() {
		record = appendSized(record, key)
		if len(record) < w.s.journalLimits.indexRecord && i < t.open.Len()-1 {
			continue
		}
		if err := w.batch.Set(append(w.layout.journalKey(journalIndex, t.last), key...), record, nil); err != nil {
			return err
		}
		record = record[:0]
	}
	meta := keys.AppendInt64(keys.AppendInt64(nil, t.sealed), t.last)
	t.sealed, t.open, t.aged, t.bytes, t.keyBytes = t.last, newKeySet(), newKeySet(), 0, 0
	for _, key := range staying {
		t.aged.Set(key)
	}
	return w.batch.Set(w.layout.meta(metaJournal), meta, nil)
}
