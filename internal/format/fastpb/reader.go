package fastpb

import (
	"bytes"
	"encoding/binary"
)

// reader consumes protobuf fields in the order in which the caller asks for them. A field that is not next reads as
// zero. So an unknown, repeated or misplaced field is left over, which declines the message.
type reader struct {
	rest     []byte
	declined bool
	// firstKey is the copy of the message's first key.
	firstKey []byte
}

func (r *reader) decline() { r.rest, r.declined = nil, true }

// next consumes a tag if it is next.
func (r *reader) next(tag byte) bool {
	if len(r.rest) == 0 || r.rest[0] != tag {
		return false
	}
	r.rest = r.rest[1:]
	return true
}

func (r *reader) varint() int64 {
	v, n := binary.Uvarint(r.rest)
	if n <= 0 {
		r.decline()
		return 0
	}
	r.rest = r.rest[n:]
	return int64(v)
}

// delimited consumes a length and that many bytes. The result aliases the payload.
func (r *reader) delimited() []byte {
	n := uint64(r.varint())
	if n > uint64(len(r.rest)) {
		r.decline()
		return nil
	}
	v := r.rest[:n]
	r.rest = r.rest[n:]
	return v
}

func (r *reader) int(field byte) int64 {
	if !r.next(varintTag(field)) {
		return 0
	}
	return r.varint()
}

func (r *reader) bool(field byte) bool { return r.int(field) != 0 }

func (r *reader) bytes(field byte) []byte { //nolint:unparam // callers name every field
	if !r.next(bytesTag(field)) {
		return nil
	}
	return clone(r.delimited())
}

// key is bytes for a key. Most commands name their first key several times, and get one copy of it.
func (r *reader) key(field byte) []byte {
	if !r.next(bytesTag(field)) {
		return nil
	}
	v := r.delimited()
	if r.firstKey == nil {
		r.firstKey = clone(v)
	} else if !bytes.Equal(v, r.firstKey) {
		return clone(v)
	}
	return r.firstKey
}

// clone returns a copy without spare capacity, or nil for an empty slice.
func clone(v []byte) []byte {
	if len(v) == 0 {
		return nil
	}
	c := make([]byte, len(v))
	copy(c, v)
	return c
}

// enter restricts the reader to a nested message, whose tag it has consumed. It returns the argument for leave.
func (r *reader) enter() (after []byte) {
	inner := r.delimited()
	after, r.rest = r.rest, inner
	return after
}

// leave ends a message, and reports whether everything so far was accepted.
func (r *reader) leave(after []byte) bool {
	if len(r.rest) > 0 || r.declined {
		r.decline()
		return false
	}
	r.rest = after
	return true
}
