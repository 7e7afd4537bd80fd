package mvcc

import (
	"bytes"
	"unsafe"

	"github.com/tidwall/btree"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

const (
	// inlineValue is the length in bytes up to which the values of current keys stay in memory. It suffices for lock
	// keys, which hold an address or nothing, and for typical service registrations.
	inlineValue = 128
	// versionOverhead is the logical size of a version in addition to its key and value, in bytes. It approximates the
	// two storage keys and the record's header.
	versionOverhead = 48
)

// header is a version without its key and value. Invariant: it contains no pointer.
type header struct {
	create, mod, version, lease int64
	// size is the length of the value.
	size int32
	sub  uint32
	// keyLen is the length of the key, and dirLen that of its directory. loaded is set if the item has its value.
	keyLen, dirLen uint32
	loaded         bool
	// dead marks a tombstone; trees never hold one.
	dead bool
	// journaled is set if the version went into the journal. It keeps the flag after its promotion; see journal.young.
	journaled bool
}

// item is one version of a key in memory. It is immutable once it is published.
//
// The key and the value follow the header in the same allocation. The collector need not scan such an object, so it
// marks a large store several times faster. A slice of the key retains the value too.
//
// Invariant: every item comes from pack. A copy of the struct would lack the bytes that follow it.
type item struct {
	_ noCopy
	header
}

// noCopy makes go vet report copies of the struct that contains it.
type noCopy struct{}

// Lock does nothing.
func (*noCopy) Lock() {}

// Unlock does nothing.
func (*noCopy) Unlock() {}

const (
	headerBytes = int(unsafe.Sizeof(header{}))
	wordBytes   = 8
)

// wordsFor returns the number of words of an item with n bytes of key and value.
func wordsFor(n int) int { return (headerBytes + n + wordBytes - 1) / wordBytes }

// newItem returns a version with copies of key and value. value is either nil or has h.size bytes.
func newItem(h header, key, value []byte) *item {
	return pack(make([]uint64, wordsFor(len(key)+len(value))), h, key, value)
}

// pack builds an item in words, which must have room for it.
func pack(words []uint64, h header, key, value []byte) *item {
	_ = words[wordsFor(len(key)+len(value))-1]
	it := (*item)(unsafe.Pointer(&words[0]))
	it.header = h
	it.keyLen, it.dirLen, it.loaded = uint32(len(key)), uint32(len(keys.Directory(key))), len(value) == int(h.size)
	copy(it.key(), key)
	copy(it.value(), value)
	return it
}

// part returns n of the bytes that follow the header, without spare capacity.
func (it *item) part(offset, n int) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(it)), headerBytes+offset+n)[headerBytes+offset:]
}

func (it *item) key() []byte { return it.part(0, int(it.keyLen)) }

func (it *item) directory() []byte { return it.key()[:it.dirLen] }

// value returns the value, or nil if it is empty or not loaded.
func (it *item) value() []byte {
	if !it.loaded || it.size == 0 {
		return nil
	}
	return it.part(int(it.keyLen), int(it.size))
}

// withValue returns a copy of the version with its value, or without it if value is nil.
func (it *item) withValue(value []byte) *item { return newItem(it.header, it.key(), value) }

// hasLongValue reports whether the item has a value that must leave memory once Pebble has it.
func (it *item) hasLongValue() bool { return it.loaded && it.size > inlineValue }

// lastingKey returns the key for an index that may outlast the version, without retaining a long value.
func (it *item) lastingKey() []byte {
	if it.hasLongValue() {
		return bytes.Clone(it.key())
	}
	return it.key()
}

func (h *header) stamp() stamp { return stamp{h.mod, h.sub} }

// bytes is the logical size of the version.
func (it *item) bytes() int64 { return int64(it.keyLen) + int64(it.size) + versionOverhead }

// fill sets kv to the version without its value. kv shares the key.
func (it *item) fill(kv *mvccpb.KeyValue) { it.fillWithKey(kv, it.key()) }

func (h *header) fillWithKey(kv *mvccpb.KeyValue, key []byte) {
	kv.Key = key
	kv.ModRevision = h.mod
	if h.dead {
		return
	}
	kv.CreateRevision = h.create
	kv.Version = h.version
	kv.Lease = h.lease
}

// headerOf returns the header of a live version at sub-revision 0.
func headerOf(kv *mvccpb.KeyValue) header {
	return header{create: kv.CreateRevision, mod: kv.ModRevision, version: kv.Version, lease: kv.Lease, size: int32(len(kv.Value))}
}

// probe is the memory of a search key for a tree. The zero value is ready.
type probe struct {
	short [16]uint64
	long  []uint64
}

// of returns an item with the given key. It is valid until the next call.
func (p *probe) of(key []byte) *item {
	n := wordsFor(len(key))
	if n <= len(p.short) {
		return pack(p.short[:], header{}, key, nil)
	}
	if n > len(p.long) {
		p.long = make([]uint64, n)
	}
	return pack(p.long, header{}, key, nil)
}

// tree is a copy-on-write set of versions.
type tree = btree.BTreeG[*item]

// treeDegree balances the copying of nodes that each applied batch causes
// against the depth of the trees.
const treeDegree = 16

// newTree returns a tree for the current version of each key, in key order.
func newTree() *tree {
	return btree.NewBTreeGOptions(func(a, b *item) bool {
		return bytes.Compare(a.key(), b.key()) < 0
	}, btree.Options{Degree: treeDegree, NoLocks: true})
}
