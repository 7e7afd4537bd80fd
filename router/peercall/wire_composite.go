package peercall

import (
	"encoding/binary"
	"slices"
)

// maxPreallocated bounds the items of a list that are allocated before they are decoded, so that a false count costs little memory.
const maxPreallocated = 1024

// List is a list after its number of items. An empty list decodes as nil. Each item must take at least one byte.
func (w *Wire) List[T any](p *[]T, item func(*Wire, *T)) { w.ListUpTo(p, len(w.buf), item) }

// ListUpTo is a List that is malformed if it has more than limit items.
func (w *Wire) ListUpTo[T any](p *[]T, limit int, item func(*Wire, *T)) {
	n := len(*p)
	w.Count(&n, limit)
	if n > 0 {
		w.items(p, n, item)
	}
}

// NullableList is a List that tells nil from empty. Its count is 0 for nil, and otherwise one more than the number of items.
func (w *Wire) NullableList[T any](p *[]T, item func(*Wire, *T)) {
	n := 0
	if *p != nil {
		n = len(*p) + 1
	}
	w.Count(&n, len(w.buf))
	if n > 0 {
		w.items(p, n-1, item)
	}
}

// Repeated is a list without a count, which extends to the end of the message.
func (w *Wire) Repeated[T any](p *[]T, item func(*Wire, *T)) {
	if !w.decoding {
		w.items(p, len(*p), item)
		return
	}
	for len(w.buf) > 0 {
		w.decodeItem(p, item)
	}
}

// items is a sequence of n items. Decoding stops at the first malformed one.
func (w *Wire) items[T any](p *[]T, n int, item func(*Wire, *T)) {
	if !w.decoding {
		for i := range *p {
			item(w, &(*p)[i])
		}
		return
	}
	*p = make([]T, 0, min(n, maxPreallocated))
	for len(*p) < n && w.err == nil {
		w.decodeItem(p, item)
	}
}

func (w *Wire) decodeItem[T any](p *[]T, item func(*Wire, *T)) {
	var zero T
	*p = append(*p, zero)
	item(w, &(*p)[len(*p)-1])
}

// Map is a count, and then each key before its value, in any order.
func (w *Wire) Map[V any](p *map[uint64]V, value func(*Wire, *V)) {
	n := len(*p)
	w.Count(&n, len(w.buf))
	if !w.decoding {
		for key, v := range *p {
			w.Uint(&key)
			value(w, &v)
		}
		return
	}
	*p = make(map[uint64]V)
	for ; n > 0 && w.err == nil; n-- {
		var key uint64
		var v V
		w.Uint(&key)
		value(w, &v)
		(*p)[key] = v
	}
}

// Variant is a value of the type T in an interface. An earlier field must have told the type.
func (w *Wire) Variant[T any](p *any, fields func(*Wire, *T)) {
	v, _ := (*p).(T) // the interface is nil when decoding
	fields(w, &v)
	if w.decoding {
		*p = v
	}
}

// Nested is a message after its length, so that a later version can append fields to it.
func (w *Wire) Nested(fields func()) {
	if !w.decoding {
		start := len(w.buf)
		fields()
		var length [binary.MaxVarintLen64]byte
		size := binary.PutUvarint(length[:], uint64(len(w.buf)-start))
		w.buf = slices.Insert(w.buf, start, length[:size]...)
		return
	}
	var inner []byte
	w.Bytes(&inner)
	outer := w.buf
	w.buf = inner
	fields()
	if w.err == nil {
		w.buf = outer
	}
}

// Outcome is a nested response: the error *p, or else some fields. If those are malformed, only *p reports that.
func (w *Wire) Outcome(p *error, fields func()) {
	w.Nested(func() {
		switch {
		case w.decoding:
			*p = w.decodeOutcome(fields)
		case *p != nil:
			w.buf = append(w.buf, Failed(*p)...)
		default:
			w.buf = append(w.buf, codeOK)
			fields()
		}
	})
}

func (w *Wire) decodeOutcome(fields func()) error {
	body, err := open(w.buf)
	if err != nil || w.err != nil {
		return err
	}
	w.buf = body
	fields()
	err = w.err
	w.err = nil
	return err
}
