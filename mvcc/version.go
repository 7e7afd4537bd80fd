package mvcc

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// version is a version whose key and value belong to someone else, usually an iterator. Unlike an item, it can be copied.
type version struct {
	header
	key, value []byte
}

// readVersion decodes the record at the iterator's position, whose key and stamp the caller knows. The result aliases
// key and the iterator's value.
func readVersion(iter *pebble.Iterator, key []byte, at stamp) (version, error) {
	b, err := iter.ValueAndErr()
	if err != nil {
		return version{}, fmt.Errorf("read version at %d: %w", at.rev, err)
	}
	v, err := decodeRecord(b)
	if err != nil {
		return version{}, fmt.Errorf("read version at %d: %w", at.rev, err)
	}
	v.key, v.mod, v.sub = key, at.rev, at.sub
	return v, nil
}

// versionOfKey reads the record at the iterator's position if it is a version of key, and otherwise returns a tombstone.
// sought is the storage key of any version of key.
func versionOfKey(iter *pebble.Iterator, key, sought []byte) (version, error) {
	k, n := iter.Key(), len(sought)-stampLen
	if len(k) != len(sought) || !bytes.Equal(k[:n], sought[:n]) {
		return missing(key), nil
	}
	return readVersion(iter, key, stampDesc(k[n:]))
}

// soughtVersion reads a record that must exist, after a seek to its storage key has returned valid.
func soughtVersion(iter *pebble.Iterator, valid bool, key, sought []byte) (version, error) {
	if !valid || !bytes.Equal(iter.Key(), sought) {
		return version{}, cmp.Or(iter.Error(), ErrCorrupt)
	}
	return readVersion(iter, key, stampDesc(sought[len(sought)-stampLen:]))
}

// missing returns the tombstone that stands for a key without a version.
func missing(key []byte) version { return version{dead: true, key: key} }

// versionOf returns an item as a version. Its value is nil unless the item has it.
func versionOf(it *item) version { return version{it.header, it.key(), it.value()} }

// item returns a deep copy of the version.
func (v *version) item() *item { return newItem(v.header, v.key, v.value) }

// bytes is the logical size of the version.
func (v *version) bytes() int64 { return int64(len(v.key)) + int64(v.size) + versionOverhead }
