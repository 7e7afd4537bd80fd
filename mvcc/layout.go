package mvcc

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// The key spaces under the store's prefix. Other packages use other bytes under the same prefix.
const (
	spaceJournal  = 'a'
	spaceVersions = 'k'
	spaceHistory  = 'h'
	spaceMeta     = 'm'
	spaceKeyLocks = 't'
)

// In a storage key, stampLen is the length of the revision and sub-revision, and runLen that of a run's change count.
const (
	stampLen = 8 + 4
	runLen   = 4
)

const maxSub = 1<<32 - 1

// layout composes and splits the store's keys in Pebble. It is immutable.
type layout struct {
	// prefix is the common prefix of the store's Pebble keys.
	prefix []byte
}

// start returns the lowest storage key of one of the store's key spaces, such as versions or history.
func (l layout) start(space byte) []byte { return append(slices.Clip(l.prefix), space) }

// versionBounds returns the bounds of all versions.
func (l layout) versionBounds() *pebble.IterOptions {
	return &pebble.IterOptions{LowerBound: l.start(spaceVersions), UpperBound: l.start(spaceVersions + 1)}
}

// spanBounds returns the bounds of the versions of the keys in span.
func (l layout) spanBounds(span keys.Span) *pebble.IterOptions {
	bounds := &pebble.IterOptions{LowerBound: l.appendVersions(nil, span.Start)}
	if span.Unbounded() {
		bounds.UpperBound = l.start(spaceVersions + 1)
	} else {
		bounds.UpperBound = l.appendVersions(nil, span.End)
	}
	return bounds
}

// historyBounds returns the bounds of the history entries between stamp from and revision rev, inclusive.
func (l layout) historyBounds(from stamp, rev int64) *pebble.IterOptions {
	return &pebble.IterOptions{LowerBound: l.appendHistory(nil, from), UpperBound: l.appendHistory(nil, stamp{rev: rev + 1})}
}

func (l layout) meta(name string) []byte { return append(l.start(spaceMeta), name...) }

// versionLen is the length of the storage key of one version of key.
func (l layout) versionLen(key []byte) int {
	return len(l.prefix) + 1 + keys.EscapedLen(key) + stampLen
}

// appendVersions appends the common prefix of the storage keys of all versions of key.
func (l layout) appendVersions(dst, key []byte) []byte {
	dst = append(dst, l.prefix...)
	dst = append(dst, spaceVersions)
	return keys.AppendEscaped(dst, key)
}

// appendVersion appends the storage key of one version. Versions of one key
// sort newest first.
func (l layout) appendVersion(dst, key []byte, rev int64, sub uint32) []byte {
	dst = l.appendVersions(dst, key)
	dst = keys.AppendInt64Desc(dst, rev)
	return keys.AppendUint32Desc(dst, sub)
}

// splitVersion splits a storage key of the version space. It appends the key to
// dst; head is the part of k that all versions of that key share.
func (l layout) splitVersion(dst, k []byte) (key, head []byte, at stamp, err error) {
	body := k[len(l.prefix)+1:]
	key, rest, err := keys.Unescape(dst, body)
	if err != nil || len(rest) != stampLen {
		return nil, nil, stamp{}, fmt.Errorf("split version key %x: %w", k, ErrCorrupt)
	}
	return key, k[:len(k)-stampLen], stampDesc(rest), nil
}

// stampDesc reads the stamp of a version key; b has stampLen bytes.
func stampDesc(b []byte) stamp {
	rev, b, err1 := keys.CutInt64Desc(b)
	sub, _, err2 := keys.CutUint32Desc(b)
	if err1 != nil || err2 != nil {
		return stamp{}
	}
	return stamp{rev, sub}
}

func (l layout) historyLen() int { return len(l.prefix) + 1 + stampLen }

func (l layout) appendHistory(dst []byte, at stamp) []byte {
	dst = append(dst, l.prefix...)
	dst = append(dst, spaceHistory)
	dst = keys.AppendInt64(dst, at.rev)
	return keys.AppendUint32(dst, at.sub)
}

// splitHistory reads the stamp of the first change and the number of changes from a
// storage key of the history space.
func (l layout) splitHistory(k []byte) (first stamp, n uint32, err error) {
	rev, rest, err1 := keys.CutInt64(k[len(l.prefix)+1:])
	sub, rest, err2 := keys.CutUint32(rest)
	n = 1
	var err3 error
	if len(rest) > 0 {
		n, rest, err3 = keys.CutUint32(rest)
	}
	if err1 != nil || err2 != nil || err3 != nil || len(rest) != 0 || n == 0 {
		return stamp{}, 0, fmt.Errorf("split history key %x: %w", k, ErrCorrupt)
	}
	return stamp{rev, sub}, n, nil
}

// stamp is a revision and a sub-revision. It orders all changes.
type stamp struct {
	rev int64
	sub uint32
}

// next returns the lowest stamp above a.
func (a stamp) next() stamp {
	if a.sub == maxSub {
		return stamp{rev: a.rev + 1}
	}
	return stamp{a.rev, a.sub + 1}
}

// plus returns the stamp n changes after a in the same revision.
func (a stamp) plus(n uint32) stamp { return stamp{a.rev, a.sub + n} }

// Kinds of records.
const (
	kindPut       = 1
	kindTombstone = 2
)

// recordLen returns the length of a version's record, which is its Pebble value. The key and the stamp are in the storage key.
func recordLen(h *header) int {
	if h.dead {
		return 1
	}
	return 1 + uvarintLen(uint64(h.create)) + uvarintLen(uint64(h.version)) + varintLen(h.lease) + int(h.size)
}

// appendRecord appends the encoded record of a version with the given value.
func appendRecord(dst []byte, h *header, value []byte) []byte {
	if h.dead {
		return append(dst, kindTombstone)
	}
	dst = append(dst, kindPut)
	dst = binary.AppendUvarint(dst, uint64(h.create))
	dst = binary.AppendUvarint(dst, uint64(h.version))
	dst = binary.AppendVarint(dst, h.lease)
	return append(dst, value...)
}

// decodeRecord returns a version without its key and stamp. Its value aliases b.
func decodeRecord(b []byte) (version, error) {
	switch {
	case len(b) == 1 && b[0] == kindTombstone:
		return version{dead: true}, nil
	case len(b) == 0 || b[0] == kindTombstone:
		return version{}, fmt.Errorf("decode record of %d bytes: %w", len(b), ErrCorrupt)
	case b[0] != kindPut:
		return version{}, fmt.Errorf("decode record of kind %d: %w", b[0], keys.ErrNewer)
	}
	b = b[1:]
	create, n1 := binary.Uvarint(b)
	if n1 <= 0 {
		return version{}, fmt.Errorf("decode create revision: %w", ErrCorrupt)
	}
	number, n2 := binary.Uvarint(b[n1:])
	if n2 <= 0 {
		return version{}, fmt.Errorf("decode version: %w", ErrCorrupt)
	}
	lease, n3 := binary.Varint(b[n1+n2:])
	if n3 <= 0 {
		return version{}, fmt.Errorf("decode lease: %w", ErrCorrupt)
	}
	value := b[n1+n2+n3:]
	return version{create: int64(create), version: int64(number), lease: lease, size: int32(len(value)), value: value}, nil
}

func uvarintLen(v uint64) int {
	n := 1
	for ; v >= 0x80; v >>= 7 {
		n++
	}
	return n
}

func varintLen(v int64) int { return uvarintLen(uint64(v)<<1 ^ uint64(v>>63)) }

// The names of the meta records. CompactPhysically writes metaPhysicallyCompacted and metaJournalCompacted, and the Writer writes the others, so
// neither overwrites the other's counters.
const (
	metaApplied             = "applied"
	metaPhysicallyCompacted = "swept"
	metaBase                = "base"
	metaJournal             = "journal"
	metaJournalCompacted    = "journal-swept"
)

// applied is the meta record that the Writer maintains.
type applied struct {
	// rev is the store's revision: that of the newest change, or a higher one set by Writer.Reach.
	rev int64
	// compact is the compaction revision, -1 before the first.
	// Invariant: compact <= rev.
	compact int64
	// added is the logical size in bytes of all versions ever written.
	added int64
}

// physicallyCompacted is the meta record of CompactPhysically's progress.
type physicallyCompacted struct {
	// rev is the compaction revision up to which CompactPhysically is done.
	// Invariant: rev <= applied.compact.
	rev int64
	// removed is the logical size in bytes of all versions removed.
	// Invariant: removed <= applied.added.
	removed int64
}

func (a applied) encode() []byte {
	b := keys.AppendInt64(nil, a.rev)
	b = keys.AppendInt64(b, a.compact)
	return keys.AppendInt64(b, a.added)
}

func (s physicallyCompacted) encode() []byte {
	return keys.AppendInt64(keys.AppendInt64(nil, s.rev), s.removed)
}

// readMeta reads the integers of a meta record into dst. It leaves dst unchanged if the record does not exist.
func readMeta(db *pebble.DB, key []byte, dst ...*int64) (err error) {
	b, closer, err := db.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read meta %q: %w", key, err)
	}
	defer func() { err = closeAfter(closer, err) }()
	for _, d := range dst {
		if *d, b, err = keys.CutInt64(b); err != nil {
			return fmt.Errorf("decode meta %q: %w", key, ErrCorrupt)
		}
	}
	if len(b) != 0 {
		return fmt.Errorf("decode meta %q: %d bytes too many: %w", key, len(b), ErrCorrupt)
	}
	return nil
}
