package mvcc

import (
	"bytes"
	"context"
	"slices"
	"sync"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// A store remembers maxPastCounts counts. It skips those that are cheap to repeat, and those of spans with long bounds.
const (
	maxPastCounts    = 32
	minPastCount     = 256
	maxPastSpanBytes = 1 << 10
)

// pastCounts remembers the results of recent scans. Each page of a list counts the rest of the range, so without them
// the list would take quadratic time. It is safe for concurrent use.
//
// Invariant: each count's revision was resolved for its span, so the count never changes.
type pastCounts struct {
	mu sync.Mutex
	// list has the most recent count last.
	list []pastCount
}

// pastCount is the number of keys in a span at a revision.
type pastCount struct {
	span  keys.Span
	rev   int64
	count int
}

// find returns the count at rev whose span ends like span and starts closest before it.
func (p *pastCounts) find(span keys.Span, rev int64) (closest pastCount, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.list {
		if c.rev == rev && bytes.Equal(c.span.End, span.End) && c.span.Covers(span) && (!ok || closest.span.Covers(c.span)) {
			closest, ok = c, true
		}
	}
	return closest, ok
}

func (p *pastCounts) add(c pastCount) {
	if c.count < minPastCount || len(c.span.Start)+len(c.span.End) > maxPastSpanBytes {
		return
	}
	c.span = keys.Span{Start: bytes.Clone(c.span.Start), End: bytes.Clone(c.span.End)}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.list = slices.DeleteFunc(p.list, func(old pastCount) bool { return old.rev == c.rev && old.span.Equal(c.span) })
	if len(p.list) == maxPastCounts {
		p.list = slices.Delete(p.list, 0, 1)
	}
	p.list = append(p.list, c)
}

// countStored returns the number of keys in span as of rev, from Pebble. After a count of a longer span, it scans only
// the keys by which that one is longer, unless more keys lie there now than in span.
func (r *reader) countStored(ctx context.Context, span keys.Span, rev int64) (n int, err error) {
	if r.st == nil || span.Empty() || rev > r.st.resolvedOf(span) {
		return r.countByScan(ctx, span, rev)
	}
	known, ok := r.st.counts.find(span, rev)
	skipped := keys.Span{Start: known.span.Start, End: span.Start}
	switch {
	case ok && known.span.Equal(span):
		n = known.count
	case ok && rev <= r.st.resolvedOf(skipped) && r.count(skipped) <= r.count(span):
		n, err = r.countByScan(ctx, skipped, rev)
		n = known.count - n
	default:
		n, err = r.countByScan(ctx, span, rev)
	}
	if err == nil {
		r.st.counts.add(pastCount{span, rev, n})
	}
	return n, err
}

func (r *reader) countByScan(ctx context.Context, span keys.Span, rev int64) (int, error) {
	c := pastCollector{none: true}
	err := r.collectStored(ctx, span, rev, &c)
	return c.count, err
}
