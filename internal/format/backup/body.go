package backup

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// uncheckedBytes is how much of a record a reader allocates on the word of its length alone. A damaged length can
// span most of the file, so the buffer grows further only while the bytes so far look like one record.
const uncheckedBytes = 1 << 20

// body reads the size bytes of a record, which are valid until the next call. It skips those of an unknown record.
func (r *reader) body(letter byte, size uint64) (body []byte, err error) {
	if size > uint64(max(r.left, 0)) {
		return nil, fmt.Errorf("%w: the last record is incomplete", ErrCut)
	}
	var plausible func(start []byte, size uint64) bool
	switch letter {
	case letterKey, letterLease, letterAuth, letterRole, letterUser:
		plausible = startsMessage
	case letterQuota, letterLayout:
		plausible = startsJSON
	case letterEnd, letterBump, letterVersion:
		plausible = func([]byte, uint64) bool { return false } // they have a few bytes
	default:
		r.left -= int64(size)
		if _, err := io.CopyN(r.sum, r.in, int64(size)); err != nil {
			return nil, ended(err)
		}
		return nil, nil
	}
	body, err = r.extend(r.buf[:0], int(min(size, uncheckedBytes)))
	for err == nil && uint64(len(body)) < size {
		if size > math.MaxInt32 || !plausible(body, size) {
			return nil, fmt.Errorf("%w: a record does not match its length of %d bytes", ErrDamaged, size)
		}
		body, err = r.extend(body, min(len(body), int(size)-len(body)))
	}
	r.buf = body
	return body, err
}

// extend appends the next n bytes to b.
func (r *reader) extend(b []byte, n int) ([]byte, error) {
	b = slices.Grow(b, n)[:len(b)+n]
	added := b[len(b)-n:]
	if _, err := io.ReadFull(r.in, added); err != nil {
		return nil, ended(err)
	}
	r.left -= int64(n)
	_, err := r.sum.Write(added)
	return b, err
}

// startsJSON reports whether start can begin the output of json.Marshal, which has no control characters.
func startsJSON(start []byte, _ uint64) bool {
	return !bytes.ContainsFunc(start, func(r rune) bool { return r < ' ' })
}

// startsMessage reports whether start can begin a protobuf message of size bytes. etcd's messages have only fields of
// numbers and of bytes.
func startsMessage(start []byte, size uint64) bool {
	const maxHeader = 20 // a tag and a varint
	for at := uint64(0); at+maxHeader <= uint64(len(start)); {
		_, kind, tagBytes := protowire.ConsumeTag(start[at:])
		if tagBytes < 0 || kind != protowire.VarintType && kind != protowire.BytesType {
			return false
		}
		at += uint64(tagBytes)
		number, numberBytes := protowire.ConsumeVarint(start[at:])
		if numberBytes < 0 {
			return false
		}
		at += uint64(numberBytes)
		if kind == protowire.BytesType {
			if number > size-at {
				return false
			}
			at += number
		}
	}
	return true
}
