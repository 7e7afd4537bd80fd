package keys

import (
	"bytes"
	"cmp"

	"github.com/tidwall/btree"
)

// Index maps spans to values, and finds the values whose spans overlap a given one. Single keys are in a B-tree, and
// all other spans in an interval tree. Concurrent reads are safe while nobody changes the index.
// Copies share their unchanged parts.
type Index[T any] struct {
	points *btree.BTreeG[*Entry[T]]
	ranges *interval[T]
	// owner marks the nodes of ranges that no copy shares.
	owner *owner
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

func (e *Entry[T]) before(o *Entry[T]) bool {
	return cmp.Or(bytes.Compare(e.span.Start, o.span.Start), cmp.Compare(e.seq, o.seq)) < 0
}

// indexDegree is the degree of the B-tree. It is small so that copy-on-write stays cheap if the index is copied often.
const indexDegree = 16

// NewIndex returns an empty index.
func NewIndex[T any]() *Index[T] {
	points := btree.NewBTreeGOptions((*Entry[T]).before, btree.Options{Degree: indexDegree, NoLocks: true})
	return &Index[T]{points: points, owner: new(owner)}
}

// Copy returns a copy. It counts as a change.
func (x *Index[T]) Copy() *Index[T] {
	x.owner = new(owner)
	return &Index[T]{points: x.points.Copy(), ranges: x.ranges, owner: new(owner), last: x.last}
}

// Add inserts v under a span, and returns the entry to pass to Remove. It shares the span's slices.
func (x *Index[T]) Add(span Span, v T) *Entry[T] {
	x.last++
	e := &Entry[T]{span: span, value: v, seq: x.last}
	if span.IsPoint() {
		x.points.Set(e)
	} else {
		x.ranges = x.ranges.insert(x.owner, e)
	}
	return e
}

// Remove undoes Add.
func (x *Index[T]) Remove(e *Entry[T]) {
	if e.span.IsPoint() {
		x.points.Delete(e)
	} else {
		x.ranges = x.ranges.remove(x.owner, e)
	}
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
	return found || x.ranges.find(span, func(e *Entry[T]) bool { return e.span.Overlaps(span) && fn(e.value) })
}
