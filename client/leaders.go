package client

import (
	"slices"
	"sort"
	"sync"

	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
)

// Bounds of the cache. Only a user who may not read whole spans needs more than one entry per shard.
const (
	maxLeaders     = 4096
	maxLeaderBytes = 1 << 20
)

// leaders caches which member leads which keys. It is safe for concurrent use.
type leaders struct {
	mu sync.RWMutex
	// spans are sorted and disjoint. Protected by mu.
	spans []ledSpan
	// bytes is the total length of their bounds. Protected by mu.
	bytes int
}

type ledSpan struct {
	leaderhint.Span

	leader uint64
}

// of returns the cached leader of key, or 0.
func (l *leaders) of(key string) uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if i := l.firstEndingAfter(key); i < len(l.spans) && l.spans[i].Contains(key) {
		return l.spans[i].leader
	}
	return 0
}

// learn records the hint of a response for key. It drops every span that the new one overlaps, since a
// split or merge has outdated those. The zero hint only drops the span of key.
func (l *leaders) learn(key string, h leaderhint.Hint) {
	s := leaderhint.Span{Start: key, End: key + "\x00"}
	if h.Span != nil && h.Span.Contains(key) {
		s = *h.Span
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
	if len(l.spans) >= maxLeaders || l.bytes >= maxLeaderBytes {
		l.spans, l.bytes, from = nil, 0, 0
	}
	l.spans = slices.Insert(l.spans, from, ledSpan{s, h.Leader})
	l.bytes += len(s.Start) + len(s.End)
}

// firstEndingAfter returns the index of the first span that contains key or follows it. l.mu must be held.
func (l *leaders) firstEndingAfter(key string) int {
	return sort.Search(len(l.spans), func(i int) bool { return l.spans[i].End == "" || key < l.spans[i].End })
}
