package mvcc

import (
	"encoding/binary"
	"slices"
	"sort"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// turnoverLimits are the sizes in bytes of a turnover log. Tests lower them.
type turnoverLimits struct {
	// block is the size at which a block is full.
	block int
	// The log keeps base bytes of full blocks, and perKey more for each current key.
	base, perKey int
}

var defaultTurnoverLimits = turnoverLimits{block: 16 << 10, base: 64 << 10, perKey: 16}

// turnover is the in-memory log of recent creations and deletions. With the current keys, it tells which keys existed at a
// past revision. A copy is a snapshot, because changes to the original only append or replace slices.
//
// Invariant: it lists every creation and deletion above both since and the compaction revision, unless forgotten covers it.
type turnover struct {
	// since is the revision at which the store was loaded.
	since int64
	// full are the full blocks, oldest first, and bytes is their size. open follows them.
	full  []turnoverBlock
	bytes int
	open  turnoverBlock
	// forgotten covers the changes that were dropped to save memory.
	forgotten prefixRevisions
}

// turnoverBlock lists changes in apply order, in which a cross-shard transaction may follow higher revisions. Each
// change has its revision, the create revision of a deleted key or else 0, and its key.
type turnoverBlock struct {
	changes []byte
	// newest is the highest revision in this block and the earlier ones.
	newest int64
}

// each calls fn for the block's changes. key stays valid.
func (b *turnoverBlock) each(fn func(key []byte, rev, create int64)) {
	for rest := b.changes; len(rest) > 0; {
		rev, n := binary.Uvarint(rest)
		create, m := binary.Uvarint(rest[n:])
		var key []byte
		key, rest, _ = cutSized(rest[n+m:]) // the block has never left memory
		fn(key, int64(rev), int64(create))
	}
}

// add logs a creation, or the deletion of a key with the given create revision. current is the number of current keys.
func (t *turnover) add(key []byte, rev, create int64, limits *turnoverLimits, current int) {
	b := &t.open
	b.changes = appendSized(binary.AppendUvarint(binary.AppendUvarint(b.changes, uint64(rev)), uint64(create)), key)
	b.newest = max(b.newest, rev)
	if len(b.changes) < limits.block {
		return
	}
	t.full, t.bytes = append(t.full, *b), t.bytes+len(b.changes)
	b.changes = make([]byte, 0, limits.block+limits.block/8)
	n := 0
	for excess := t.bytes - limits.base - limits.perKey*current; excess > 0; n++ {
		t.forgotten = t.forgotten.with(&t.full[n])
		excess -= len(t.full[n].changes)
	}
	t.drop(n)
}

// compact drops what no read at or above rev needs.
func (t *turnover) compact(rev int64) {
	t.drop(t.firstAbove(rev))
	t.forgotten = t.forgotten.above(rev)
}

// drop removes the n oldest blocks.
func (t *turnover) drop(n int) {
	if n == 0 {
		return
	}
	for _, b := range t.full[:n] {
		t.bytes -= len(b.changes)
	}
	t.full = slices.Clone(t.full[n:])
}

// firstAbove returns the index of the first full block with a change above rev.
func (t *turnover) firstAbove(rev int64) int {
	return sort.Search(len(t.full), func(i int) bool { return t.full[i].newest > rev })
}

// complete reports whether the log has all creations and deletions in span above rev.
func (t *turnover) complete(span keys.Span, rev int64) bool {
	return rev >= t.since && !t.forgotten.changedAfter(span, rev)
}

// after returns the blocks that may have changes above rev.
func (t *turnover) after(rev int64) (full []turnoverBlock, open turnoverBlock) {
	if t.open.newest <= rev {
		return nil, turnoverBlock{}
	}
	return t.full[t.firstAbove(rev):], t.open
}
