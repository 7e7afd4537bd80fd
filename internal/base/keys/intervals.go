package keys

import "bytes"

// interval is a node of a copy-on-write interval tree: a treap that is ordered like Index's points, and in which each
// node knows the highest end below it. nil is the empty tree.
type interval[T any] struct {
	entry       *Entry[T]
	left, right *interval[T]
	// end is the highest Span.End in the subtree.
	end []byte
	// owner may change the node in place. Any other must copy it.
	owner *owner
}

// owner identifies an Index between two copies. It is not empty, so that each has its own address.
type owner struct{ _ byte }

// priority is a hash of the entry's sequence number (SplitMix64), so the tree is balanced for any order of spans.
func (e *Entry[T]) priority() uint64 {
	z := e.seq * 0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// with returns the node with new children.
func (n *interval[T]) with(o *owner, left, right *interval[T]) *interval[T] {
	if n.owner != o {
		n = &interval[T]{entry: n.entry, owner: o}
	}
	n.left, n.right, n.end = left, right, n.entry.span.End
	for _, child := range [...]*interval[T]{left, right} {
		if child != nil && compareEnds(child.end, n.end) > 0 {
			n.end = child.end
		}
	}
	return n
}

// insert returns the tree with e.
func (n *interval[T]) insert(o *owner, e *Entry[T]) *interval[T] {
	switch {
	case n == nil || e.priority() > n.entry.priority():
		below, above := n.split(o, e)
		return (&interval[T]{entry: e, owner: o}).with(o, below, above)
	case e.before(n.entry):
		return n.with(o, n.left.insert(o, e), n.right)
	default:
		return n.with(o, n.left, n.right.insert(o, e))
	}
}

// split returns the trees of the entries before and after e.
func (n *interval[T]) split(o *owner, e *Entry[T]) (below, above *interval[T]) {
	switch {
	case n == nil:
		return nil, nil
	case e.before(n.entry):
		below, above = n.left.split(o, e)
		return below, n.with(o, above, n.right)
	default:
		below, above = n.right.split(o, e)
		return n.with(o, n.left, below), above
	}
}

// remove returns the tree without e.
func (n *interval[T]) remove(o *owner, e *Entry[T]) *interval[T] {
	switch {
	case n == nil:
		return nil
	case n.entry == e:
		return n.left.join(o, n.right)
	case e.before(n.entry):
		return n.with(o, n.left.remove(o, e), n.right)
	default:
		return n.with(o, n.left, n.right.remove(o, e))
	}
}

// join returns the tree of n's entries and those of above, which must all come after them.
func (n *interval[T]) join(o *owner, above *interval[T]) *interval[T] {
	switch {
	case n == nil:
		return above
	case above == nil:
		return n
	case n.entry.priority() > above.entry.priority():
		return n.with(o, n.left, n.right.join(o, above))
	default:
		return above.with(o, n.join(o, above.left), above.right)
	}
}

// find calls fn, in order, for the entries that overlap span and the few others on the paths to them, until fn returns true.
func (n *interval[T]) find(span Span, fn func(*Entry[T]) bool) bool {
	switch {
	case n == nil || len(n.end) > 0 && bytes.Compare(n.end, span.Start) <= 0:
		return false
	case n.left.find(span, fn):
		return true
	case !span.Unbounded() && bytes.Compare(n.entry.span.Start, span.End) >= 0:
		return false
	default:
		return fn(n.entry) || n.right.find(span, fn)
	}
}
