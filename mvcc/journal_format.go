package mvcc

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// The journal stores short-lived keys in revision order; see docs/design/storage.md#journal.

// The journal's storage keys have one sub-prefix for blocks and one for segment indexes.
const (
	journalBlocks = 0
	journalIndex  = 1
)

// journalKey returns the storage key of the block that ends at rev, or the index prefix of the segment that ends there.
func (l layout) journalKey(part byte, rev int64) []byte {
	return keys.AppendInt64(append(l.start(spaceJournal), part), max(rev, 0))
}

// journalBounds returns the bounds of the blocks or indexes that end at from or later.
func (l layout) journalBounds(part byte, from int64) *pebble.IterOptions {
	return &pebble.IterOptions{LowerBound: l.journalKey(part, from), UpperBound: append(l.start(spaceJournal), part+1)}
}

// journalRev returns the revision in a storage key of the journal.
func (l layout) journalRev(k []byte) (int64, error) {
	rev, _, err := keys.CutInt64(k[len(l.prefix)+2:])
	if err != nil {
		return 0, fmt.Errorf("split journal key %x: %w", k, ErrCorrupt)
	}
	return rev, nil
}

// journalChange is the creation or deletion of a key at rev. A deletion repeats the key's create revision, lease and value.
type journalChange struct {
	rev, create, lease int64
	key, value         []byte
}

func (c *journalChange) deletes() bool { return c.rev != c.create }

// created returns the key's version as it was created, even if c is its deletion. The result aliases c's key and value.
func (c *journalChange) created() *version {
	h := header{size: int32(len(c.value)), create: c.create, mod: c.create, version: 1, lease: c.lease, journaled: true}
	return &version{h, c.key, c.value}
}

// version returns the version that the change wrote, which is a tombstone for a deletion. The result aliases c's key and value.
func (c *journalChange) version() *version {
	if c.deletes() {
		return &version{mod: c.rev, dead: true, key: c.key}
	}
	return c.created()
}

// appendJournalChange appends the change at rev that creates or deletes a version. previous is the revision of the
// block's last change, or 0.
func appendJournalChange(block []byte, previous, rev int64, created *item) []byte {
	block = binary.AppendUvarint(binary.AppendUvarint(block, uint64(rev-previous)), uint64(rev-created.mod))
	block = binary.LittleEndian.AppendUint64(block, uint64(created.lease))
	return appendSized(appendSized(block, created.key()), created.value())
}

// cut decodes the next change into c, which must be the block's previous change or zero. It returns the remaining bytes.
func (c *journalChange) cut(block []byte) (rest []byte, err error) {
	step, n := binary.Uvarint(block)
	age, m := binary.Uvarint(block[max(n, 0):])
	if n <= 0 || m <= 0 || len(block) < n+m+8 || step == 0 || step > uint64(math.MaxInt64-c.rev) || age >= uint64(c.rev)+step {
		return nil, fmt.Errorf("read journal after revision %d: %w", c.rev, ErrCorrupt)
	}
	c.rev += int64(step)
	c.create, c.lease = c.rev-int64(age), int64(binary.LittleEndian.Uint64(block[n+m:]))
	if c.key, rest, err = cutSized(block[n+m+8:]); err == nil {
		c.value, rest, err = cutSized(rest)
	}
	return rest, err
}

func appendSized(dst, b []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(b))), b...)
}

func cutSized(src []byte) (b, rest []byte, err error) {
	size, n := binary.Uvarint(src)
	if n <= 0 || size > uint64(len(src)-n) {
		return nil, nil, fmt.Errorf("read journal: %w", ErrCorrupt)
	}
	end := n + int(size)
	return src[n:end:end], src[end:], nil
}

// eachInBlock calls fn with the changes of the iterator's block, and reports whether fn has returned true for all.
// A change is valid during the call.
func eachInBlock(iter *pebble.Iterator, fn func(*journalChange) bool) (all bool, err error) {
	block, err := iter.ValueAndErr()
	c := new(journalChange)
	for err == nil && len(block) > 0 {
		if block, err = c.cut(block); err == nil && !fn(c) {
			return false, nil
		}
	}
	return err == nil, err
}
