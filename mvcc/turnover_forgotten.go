package mvcc

import (
	"bytes"
	"slices"
	"sort"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// A prefixRevisions has at most maxPrefixes prefixes, of at most maxPrefixLen bytes.
const (
	maxPrefixes  = 64
	maxPrefixLen = 64
)

// prefixRevisions summarizes any number of changes in little memory: each changed key begins with one of the prefixes,
// whose revision is at least that of the change. Busy locks therefore do not affect reads of other prefixes. It is immutable.
//
// Invariant: the prefixes are sorted, and none begins with another.
type prefixRevisions []prefixRevision

type prefixRevision struct {
	prefix []byte
	rev    int64
}

// with returns a summary that also covers the changes of a block.
func (p prefixRevisions) with(b *turnoverBlock) prefixRevisions {
	p = slices.Clone(p)
	b.each(func(key []byte, rev, _ int64) {
		next := sort.Search(len(p), func(i int) bool { return bytes.Compare(p[i].prefix, key) > 0 })
		if next > 0 && bytes.HasPrefix(key, p[next-1].prefix) {
			p[next-1].rev = max(p[next-1].rev, rev)
			return
		}
		prefix := bytes.Clone(key[:min(len(key), maxPrefixLen)])
		p = slices.Insert(p, next, prefixRevision{prefix, rev}).merged(prefix)
		if len(p) > maxPrefixes {
			p = p.merged(p.longestShared())
		}
	})
	return p
}

// longestShared returns the longest prefix that two entries share.
func (p prefixRevisions) longestShared() (longest []byte) {
	for i := 1; i < len(p); i++ {
		a, b, n := p[i-1].prefix, p[i].prefix, 0
		for n < min(len(a), len(b)) && a[n] == b[n] {
			n++
		}
		if n > len(longest) {
			longest = a[:n]
		}
	}
	return longest
}

// merged replaces the entries that begin with prefix, of which there is at least one, by a single entry. It changes p.
func (p prefixRevisions) merged(prefix []byte) prefixRevisions {
	first := sort.Search(len(p), func(i int) bool { return bytes.Compare(p[i].prefix, prefix) >= 0 })
	end, rev := first, int64(0)
	for ; end < len(p) && bytes.HasPrefix(p[end].prefix, prefix); end++ {
		rev = max(rev, p[end].rev)
	}
	return slices.Replace(p, first, end, prefixRevision{prefix, rev})
}

// above returns a summary of the changes above rev.
func (p prefixRevisions) above(rev int64) prefixRevisions {
	return slices.DeleteFunc(slices.Clone(p), func(e prefixRevision) bool { return e.rev <= rev })
}

// changedAfter reports whether a key in span may have changed above rev.
func (p prefixRevisions) changedAfter(span keys.Span, rev int64) bool {
	return slices.ContainsFunc(p, func(e prefixRevision) bool {
		return e.rev > rev && (bytes.HasPrefix(span.Start, e.prefix) || span.Contains(e.prefix))
	})
}
