package remote

import (
	"encoding/binary"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/shard/commit"
)

func appendBool(dst []byte, v bool) []byte {
	if v {
		return binary.AppendUvarint(dst, 1)
	}
	return binary.AppendUvarint(dst, 0)
}

func appendBytes(dst, b []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(b))), b...)
}

func appendSpans(dst []byte, spans []keys.Span) []byte {
	// A count of 0 means all keys, and 1 means none.
	if spans == nil {
		return binary.AppendUvarint(dst, 0)
	}
	dst = binary.AppendUvarint(dst, uint64(len(spans))+1)
	for _, s := range spans {
		dst = appendBytes(appendBytes(dst, s.Start), s.End)
	}
	return dst
}

func appendEpoch(dst []byte, epoch shard.AuthEpoch) []byte {
	return binary.AppendUvarint(dst, uint64(epoch))
}

// reader decodes a message. After a malformed field, all reads return zero and done returns an error.
type reader struct {
	rest []byte
	bad  bool
}

func (r *reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.rest)
	return cut(r, v, n)
}

func (r *reader) bool() bool { return r.uvarint() == 1 }

func (r *reader) varint() int64 {
	v, n := binary.Varint(r.rest)
	return cut(r, v, n)
}

func cut[N int64 | uint64](r *reader, v N, n int) N {
	if n <= 0 {
		r.bad, r.rest = true, nil
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

// bytes returns the next bytes, which alias the message.
func (r *reader) bytes() []byte {
	n := r.uvarint()
	if n > uint64(len(r.rest)) {
		r.bad, r.rest = true, nil
		return nil
	}
	b := r.rest[:n:n]
	r.rest = r.rest[n:]
	return b
}

// count reads the number of items that follow, each of which has at least least bytes.
func (r *reader) count(least int) int {
	return r.atMost(r.uvarint(), least)
}

// atMost returns n, unless the rest of the message is too short for n items of least bytes each.
func (r *reader) atMost(n uint64, least int) int {
	if n > uint64(len(r.rest)/least) {
		r.bad, r.rest = true, nil
		return 0
	}
	return int(n) //nolint:gosec // at most the length of the rest
}

// list reads count items, and stops at the first malformed one. A false count costs no more memory than the items that
// were read.
func list[T any](r *reader, count int, read func() T) []T {
	all := make([]T, 0, min(count, 1024))
	for range count {
		v := read()
		if r.bad {
			break
		}
		all = append(all, v)
	}
	return all
}

func (r *reader) spans() []keys.Span {
	n := r.uvarint()
	if n == 0 {
		return nil
	}
	return list(r, r.atMost(n-1, 2), func() keys.Span { return keys.Span{Start: r.bytes(), End: r.bytes()} })
}

// epoch reads what appendEpoch wrote.
func (r *reader) epoch() shard.AuthEpoch { return shard.AuthEpoch(r.uvarint()) }

// done returns an error if a field was missing or malformed. It ignores trailing fields, which belong to a later version.
func (r *reader) done() error {
	if r.bad {
		return errMalformed
	}
	return nil
}

// txn reads the id of a transaction, which is the rest.
func (r *reader) txn() (commit.ID, error) {
	ids, err := commit.DecodeIDs(r.rest)
	r.rest = nil
	if err != nil || len(ids) != 1 {
		r.bad = true
		return commit.ID{}, errMalformed
	}
	return ids[0], nil
}
