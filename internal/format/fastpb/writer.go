package fastpb

import (
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// writer appends protobuf fields. It omits zero values, except in the methods for the members of a oneof (present...).
type writer struct {
	buf      []byte
	declined bool
}

// fits reports whether n more bytes may be written, and otherwise declines the message.
func (w *writer) fits(n int) bool {
	w.declined = w.declined || len(w.buf)+n > maxBytes
	return !w.declined
}

// accepts declines a message that is nil or has unknown fields.
func (w *writer) accepts(m protoreflect.Message) bool {
	w.declined = w.declined || !m.IsValid() || len(m.GetUnknown()) > 0
	return !w.declined
}

func (w *writer) int(field byte, v int64) {
	if v != 0 {
		w.presentInt(field, v)
	}
}

func (w *writer) presentInt(field byte, v int64) {
	w.buf = binary.AppendUvarint(append(w.buf, varintTag(field)), uint64(v))
}

func (w *writer) bool(field byte, v bool) {
	if v {
		w.buf = append(w.buf, varintTag(field), 1)
	}
}

func (w *writer) bytes(field byte, v []byte) {
	if len(v) > 0 {
		w.presentBytes(field, v)
	}
}

func (w *writer) presentBytes(field byte, v []byte) {
	if w.fits(len(v)) {
		w.buf = append(binary.AppendUvarint(append(w.buf, bytesTag(field)), uint64(len(v))), v...)
	}
}

func (w *writer) packed(field byte, values []int64) {
	if len(values) == 0 || !w.fits(len(values)*binary.MaxVarintLen64) {
		return
	}
	start := w.begin(field)
	for _, v := range values {
		w.buf = binary.AppendUvarint(w.buf, uint64(v))
	}
	w.end(start)
}

func writeMessages[M any](w *writer, field byte, write func(*writer, *M), messages ...*M) {
	for _, m := range messages {
		if !w.fits(0) {
			return
		}
		start := w.begin(field)
		write(w, m)
		w.end(start)
	}
}

// begin opens a length-delimited field, with one byte for its length, and returns the offset of its content.
func (w *writer) begin(field byte) int {
	w.buf = append(w.buf, bytesTag(field), 0)
	return len(w.buf)
}

// end fills in the length of the content at start.
func (w *writer) end(start int) {
	var length [binary.MaxVarintLen64]byte
	if n := binary.PutUvarint(length[:], uint64(len(w.buf)-start)); n > 1 {
		w.buf = slices.Insert(w.buf, start, length[1:n]...)
	}
	w.buf[start-1] = length[0]
}
