package peercall

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
)

// Wire encodes or decodes one message. Each method reads a field of the message when encoding, and sets it when decoding.
// After a malformed field, the later ones are zero. Decoded byte slices alias the input.
type Wire struct {
	// buf is the output so far when encoding, and the unread input when decoding.
	buf      []byte
	decoding bool
	// err is the first error.
	err error
}

// None is a message without fields.
type None struct{}

// Nothing describes None.
func Nothing(*Wire, *None) {}

// Decoding reports whether the fields are being set.
func (w *Wire) Decoding() bool { return w.decoding }

// Require makes the message malformed unless ok is true.
func (w *Wire) Require(ok bool) {
	if !ok {
		w.fail(ErrMalformed)
	}
}

// check makes the message malformed unless err is nil.
func (w *Wire) check(err error) {
	if err != nil {
		w.fail(fmt.Errorf("%w: %w", ErrMalformed, err))
	}
}

func (w *Wire) fail(err error) {
	if w.err == nil {
		w.err = err
	}
	if w.decoding {
		w.buf = nil
	}
}

// Optional reports whether optional fields follow at the end of the message. When encoding, that is present.
func (w *Wire) Optional(present bool) bool {
	if w.decoding {
		return len(w.buf) > 0
	}
	return present
}

// Grow makes room for n more bytes when encoding.
func (w *Wire) Grow(n int) {
	if !w.decoding {
		w.buf = slices.Grow(w.buf, n)
	}
}

// take removes the next n bytes from the input. It returns nil if there are fewer.
func (w *Wire) take(n uint64) []byte {
	if n > uint64(len(w.buf)) {
		w.fail(ErrMalformed)
		return nil
	}
	taken := w.buf[:n:n]
	w.buf = w.buf[n:]
	return taken
}

// skipVarint removes a number from the input. size is its length, as package binary reports it.
func (w *Wire) skipVarint(size int) {
	if size <= 0 {
		w.fail(ErrMalformed)
		return
	}
	w.buf = w.buf[size:]
}

// Uint is an unsigned varint.
func (w *Wire) Uint[T ~uint32 | ~uint64](p *T) {
	if !w.decoding {
		w.buf = binary.AppendUvarint(w.buf, uint64(*p))
		return
	}
	v, size := binary.Uvarint(w.buf)
	w.skipVarint(size)
	*p = T(v)
}

// Int is a signed varint.
func (w *Wire) Int[T ~int | ~int64](p *T) {
	if !w.decoding {
		w.buf = binary.AppendVarint(w.buf, int64(*p))
		return
	}
	v, size := binary.Varint(w.buf)
	w.skipVarint(size)
	*p = T(v)
}

// Count is an unsigned varint that must not exceed limit.
func (w *Wire) Count(p *int, limit int) {
	n := uint64(*p)
	w.Uint(&n)
	if !w.decoding {
		return
	}
	if n > uint64(limit) {
		w.fail(ErrMalformed)
		return
	}
	*p = int(n)
}

// Bool is a flag.
func (w *Wire) Bool(p *bool) {
	var v uint64
	if *p {
		v = 1
	}
	w.Uint(&v)
	if w.decoding {
		*p = v == 1
	}
}

// Byte is one byte.
func (w *Wire) Byte[T ~uint8](p *T) {
	if !w.decoding {
		w.buf = append(w.buf, byte(*p))
		return
	}
	if b := w.take(1); b != nil {
		*p = T(b[0])
	}
}

// Bytes is a byte string after its length.
func (w *Wire) Bytes[T ~string | ~[]byte](p *T) {
	n := uint64(len(*p))
	w.Uint(&n)
	if !w.decoding {
		w.buf = append(w.buf, *p...)
		return
	}
	*p = T(w.take(n))
}

// Rest is a byte string that extends to the end of the message.
func (w *Wire) Rest(p *[]byte) {
	if !w.decoding {
		w.buf = append(w.buf, *p...)
		return
	}
	*p = w.buf
	w.buf = nil
}

// Encoded is a value with an encoding of its own, which extends to the end of the message.
func (w *Wire) Encoded[T any](p *T, encode func(dst []byte, v T) []byte, decode func(src []byte) (T, error)) {
	if !w.decoding {
		w.buf = encode(w.buf, *p)
		return
	}
	v, err := decode(w.buf)
	*p = v
	w.buf = nil
	w.check(err)
}

// Proto is a protobuf message that extends to the end of the message.
func (w *Wire) Proto[M proto.Message](p *M) {
	if !w.decoding {
		encoded, err := proto.MarshalOptions{}.MarshalAppend(w.buf, *p)
		w.buf = encoded
		w.check(err)
		return
	}
	*p = (*p).ProtoReflect().New().Interface().(M) //nolint:errcheck // New keeps the type
	err := proto.Unmarshal(w.buf, *p)
	w.buf = nil
	w.check(err)
}

// JSON is a value in JSON that extends to the end of the message.
func (w *Wire) JSON[T any](p *T) {
	if !w.decoding {
		encoded, err := json.Marshal(*p)
		w.buf = append(w.buf, encoded...)
		w.check(err)
		return
	}
	err := json.Unmarshal(w.buf, p)
	w.buf = nil
	w.check(err)
}
