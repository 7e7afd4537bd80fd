package client

import (
	"slices"
	"sort"
	"sync"

	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
)

// Bounds of the cache. Only a user who may not read whole spans needs more than one entry per shard.
const (
	maxHints     = 4096
	maxHintBytes = 1 << 20
)

// hintCache has the member to call for each span of keys. It is safe for concurrent use.
type hintCache struct {
	mu sync.RWMutex
	// spans are sorted and disjoint. Protected by mu.
	spans []hintedSpan
	// bytes is the total length of their bounds. Protected by mu.
	bytes int
}

type hintedSpan struct {
	leaderhint.Span

	node uint64
}

// of returns the member to call for key, or 0.
func (l *hintCache) of(key string) uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if i := l.firstEndingAfter(key); i < len(l.spans) && l.spans[i].Contains(key) {
		return l.spans[i].node
	}
	return 0
}

// learn records the hint of a response for key. It drops every span that the new one overlaps, since a
// split or merge has outdated those. The zero hint only drops the span of key.
func (l *hintCache) learn(key string, h leaderhint.Hint) {
	s := leaderhint.Span{Start: key, End: key + "\x00"}
	if h.Span != nil && h.Span.Contains(key) {
		s = *h.Span
	}
	if l.has(hintedSpan{s, h.Leader}) { // as in every response, if the member is unreachable
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	from := l.firstEndingAfter(s.Start)
	to := from
	for ; to < len(l.spans) && (s.End == "" || l.spans[to].Start < s.End); to++ {
		l.bytes -= len(l.spans[to].Start) + len(l.spans[to].End)
	}
	l.spans = slices.Delete(l.spans, from, to)
	if h.Leader == 0 {
		return
	}
	if len(l.spans) >= maxHints || l.bytes >= maxHintBytes {
		l.spans, l.bytes, from = nil, 0, 0
	}
	l.spans = slices.Insert(l.spans, from, hintedSpan{s, h.Leader})
	l.bytes += len(s.Start) + len(s.End)
}

func (l *hintCache) has(s hintedSpan) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	i := l.firstEndingAfter(s.Start)
	return i < len(l.spans) && l.spans[i] == s
}

// firstEndingAfter returns the index of the first span that contains key or follows it. l.mu must be held.
func (l *hintCache) firstEndingAfter(key string) int {
	return sort.Search(len(l.spans), func(i int) bool { return l.spans[i].End == "" || key < l.spans[i].End })
}
