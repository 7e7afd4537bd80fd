package keys

import (
	"bytes"
	"cmp"

	"github.com/tidwall/btree"
)

// Index maps spans to values, and finds the values whose spans overlap a given one. Single keys are looked up in a tree;
// all other spans are scanned. Concurrent reads are safe while nobody changes the index. Copies share their unchanged
// parts.
type Index[T any] struct {
	points, ranges *btree.BTreeG[*Entry[T]]
	// last is the newest entry's seq.
	last uint64
}

// Entry is a span and its value. It is immutable.
type Entry[T any] struct {
	span  Span
	value T
	// seq distinguishes entries whose spans have the same start.
	seq uint64
}

// indexDegree is the degree of the trees. It is small so that copy-on-write stays cheap if the index is copied often.
const indexDegree = 16

// NewIndex returns an empty index.
func NewIndex[T any]() *Index[T] {
	tree := func() *btree.BTreeG[*Entry[T]] {
		return btree.NewBTreeGOptions(func(a, b *Entry[T]) bool {
			return cmp.Or(bytes.Compare(a.span.Start, b.span.Start), cmp.Compare(a.seq, b.seq)) < 0
		}, btree.Options{Degree: indexDegree, NoLocks: true})
	}
	return &Index[T]{points: tree(), ranges: tree()}
}

// Copy returns a copy. It counts as a change.
func (x *Index[T]) Copy() *Index[T] {
	return &Index[T]{points: x.points.Copy(), ranges: x.ranges.Copy(), last: x.last}
}

// Add inserts v under a span, and returns the entry to pass to Remove. It shares the span's slices.
func (x *Index[T]) Add(span Span, v T) *Entry[T] {
	x.last++
	e := &Entry[T]{span: span, value: v, seq: x.last}
	x.of(e).Set(e)
	return e
}

// Remove undoes Add.
func (x *Index[T]) Remove(e *Entry[T]) { x.of(e).Delete(e) }

func (x *Index[T]) of(e *Entry[T]) *btree.BTreeG[*Entry[T]] {
	if e.span.IsPoint() {
		return x.points
	}
	return x.ranges
}

// Find calls fn for each value whose span overlaps span, until fn returns true, and reports whether it did.
func (x *Index[T]) Find(span Span, fn func(T) bool) (found bool) {
	if span.Empty() {
		return false
	}
	if x.points.Len() > 0 {
		x.points.Ascend(&Entry[T]{span: span}, func(e *Entry[T]) bool {
			if !span.Contains(e.span.Start) {
				return false
			}
			found = fn(e.value)
			return !found
		})
	}
	if !found && x.ranges.Len() > 0 {
		x.ranges.Scan(func(e *Entry[T]) bool {
			found = e.span.Overlaps(span) && fn(e.value)
			return !found
		})
	}
	return found
}
