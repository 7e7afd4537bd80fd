// Package delta stores short-lived records, such as those of in-flight transactions, in Pebble.
//
// A Pebble key per record would cost two memtable insertions and a tombstone. Instead, each
// batch writes its changes under one key, a delta. When deltas accumulate, a batch merges
// them: surviving records get their own keys and the deltas are deleted. Both forms are
// atomic with the batch. Replicas merge at different times, but Load returns the same records.
package delta

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

const (
	// deltaTag, the owner's tag and the delta's number in a byte are the key of a delta below the prefix of its replica.
	deltaTag = 'd'
	// maxDeltas and maxBytes bound the deltas of one owner, which are also in memory.
	maxDeltas = 128
	maxBytes  = 128 << 10
)

// Records are the records of one owner in a replica's state. They belong to the goroutine that applies commands. The order
// for a batch is: any Set and Delete, Finish, the batch's commit. After a batch that is not committed they have to be loaded again.
type Records struct {
	// prefix opens the Pebble keys of merged records, and deltaPrefix those of deltas.
	prefix, deltaPrefix []byte
	// merged are the records that have their own keys in Pebble.
	merged map[string]struct{}
	// changes are those since the last merge, oldest first: a key and a value each, preceded by their lengths as uvarints.
	// An empty value deletes.
	changes []byte
	// deltas counts those in Pebble, which are numbered from 0. Invariant: together they are changes[:written].
	deltas, written int
}

// Load reads the records of the owner with a tag below a replica's prefix, and returns their values by key.
func Load(db pebble.Reader, prefix []byte, tag byte) (*Records, map[string][]byte, error) {
	r := &Records{
		prefix: slices.Concat(prefix, []byte{tag}), deltaPrefix: slices.Concat(prefix, []byte{deltaTag, tag}),
		merged: make(map[string]struct{}),
	}
	values := make(map[string][]byte)
	err := scan(db, r.prefix, func(key, value []byte) error {
		values[string(key)], r.merged[string(key)] = value, struct{}{}
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	err = scan(db, r.deltaPrefix, func(number, delta []byte) error {
		if len(number) != 1 || int(number[0]) != r.deltas {
			return fmt.Errorf("delta %d is missing", r.deltas)
		}
		r.changes = append(r.changes, delta...)
		r.deltas, r.written = r.deltas+1, len(r.changes)
		return eachChange(delta, func(key, value []byte) {
			if len(value) == 0 {
				delete(values, string(key))
			} else {
				values[string(key)] = value
			}
		})
	})
	if err != nil {
		return nil, nil, err
	}
	return r, values, nil
}

// Set writes a record, replacing any with the same key. The value must not be empty. Both are copied.
func (r *Records) Set(key, value []byte) {
	r.changes = protowire.AppendBytes(protowire.AppendBytes(r.changes, key), value)
}

// Delete removes the record of a key, if there is one.
func (r *Records) Delete(key []byte) { r.Set(key, nil) }

// Finish writes the changes since the last call into a batch. Unless allowDeltas, that leaves no delta in Pebble, also none
// of before.
func (r *Records) Finish(b *pebble.Batch, allowDeltas bool) error {
	delta := r.changes[r.written:]
	switch {
	case len(r.changes) == 0, allowDeltas && len(delta) == 0:
		return nil
	case !allowDeltas, r.deltas >= maxDeltas, len(r.changes) > maxBytes:
		return r.merge(b)
	}
	key := r.deltaKey(r.deltas)
	r.deltas, r.written = r.deltas+1, len(r.changes)
	return b.Set(key, delta, nil)
}

// merge writes the last change of each record, except for records that were both created and deleted since the last merge,
// and deletes the deltas.
func (r *Records) merge(b *pebble.Batch) error {
	last := make(map[string][]byte)
	err := eachChange(r.changes, func(key, value []byte) {
		if _, merged := r.merged[string(key)]; merged || len(value) > 0 {
			last[string(key)] = value
		} else {
			delete(last, string(key))
		}
	})
	for _, key := range slices.Sorted(maps.Keys(last)) {
		if value := last[key]; len(value) == 0 {
			delete(r.merged, key)
			err = errors.Join(err, b.Delete(r.recordKey(key), nil))
		} else {
			r.merged[key] = struct{}{}
			err = errors.Join(err, b.Set(r.recordKey(key), value, nil))
		}
	}
	for number := range r.deltas {
		err = errors.Join(err, b.Delete(r.deltaKey(number), nil))
	}
	r.changes, r.deltas, r.written = r.changes[:0], 0, 0
	if cap(r.changes) > 2*maxBytes {
		r.changes = nil
	}
	return err
}

func (r *Records) recordKey(key string) []byte { return append(slices.Clip(r.prefix), key...) }

func (r *Records) deltaKey(number int) []byte {
	return append(slices.Clip(r.deltaPrefix), byte(number))
}

// scan calls fn with each key below a prefix, less the prefix, and a copy of its value.
func scan(db pebble.Reader, prefix []byte, fn func(key, value []byte) error) error {
	iter, err := db.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: keys.PrefixEnd(prefix)})
	if err != nil {
		return err
	}
	for ok := iter.First(); ok && err == nil; ok = iter.Next() {
		var value []byte
		if value, err = iter.ValueAndErr(); err == nil {
			err = fn(iter.Key()[len(prefix):], bytes.Clone(value))
		}
	}
	return errors.Join(err, iter.Close())
}

var errCutShort = errors.New("truncated change in a delta")

// eachChange calls fn for each of the changes, oldest first. Key and value alias them.
func eachChange(changes []byte, fn func(key, value []byte)) error {
	for len(changes) > 0 {
		key, keyLen := protowire.ConsumeBytes(changes)
		if keyLen < 0 {
			return errCutShort
		}
		value, valueLen := protowire.ConsumeBytes(changes[keyLen:])
		if valueLen < 0 {
			return errCutShort
		}
		fn(key, value)
		changes = changes[keyLen+valueLen:]
	}
	return nil
}
