package mvcc

import (
	"bytes"
	"math"
	"slices"
	"sort"
	"sync"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

const (
	// maxHistoryCacheBytes is the size above which a HistoryCache evicts slices. It always keeps the slice added last.
	maxHistoryCacheBytes = 32 << 20
	// maxSliceBytes is the size at which a historySlice is full. A slice may exceed it to complete its last revision.
	maxSliceBytes = 1 << 20
	// sliceOverhead and changeOverhead are the bytes that a cached slice and each of its changes occupy, excluding keys.
	sliceOverhead  = 256
	changeOverhead = 40
)

// historySlice lists which keys changed in a range of revisions. It is immutable.
//
// Invariant: the revisions were resolved for all keys when it was read, so no transaction can add a change.
type historySlice struct {
	from, to int64
	// changes are in history's order, and byKey has their indexes in key order.
	changes []slicedChange
	byKey   []int32
	keys    []byte
}

// slicedChange is one change in a historySlice. start and end locate its key in the slice's key buffer.
type slicedChange struct {
	at         stamp
	start, end int
}

func (s *historySlice) key(i int32) []byte { return s.keys[s.changes[i].start:s.changes[i].end] }

func (s *historySlice) bytes() int {
	return sliceOverhead + cap(s.keys) + changeOverhead*len(s.changes)
}

// matches returns the indexes of the changes of a span between two revisions, inclusive, in history's order.
func (s *historySlice) matches(span keys.Span, from, to int64) (found []int32) {
	first := sort.Search(len(s.byKey), func(i int) bool { return bytes.Compare(s.key(s.byKey[i]), span.Start) >= 0 })
	for _, i := range s.byKey[first:] {
		if !span.Contains(s.key(i)) {
			break
		}
		if rev := s.changes[i].at.rev; from <= rev && rev <= to {
			found = append(found, i)
		}
	}
	slices.Sort(found)
	return found
}

// readSlice builds a historySlice for the revisions [from, to]. The slice ends earlier if it reaches its size limit.
func (s *Store) readSlice(from, to int64) (slice *historySlice, err error) {
	h, err := openHistory(s.db, s.layout, stamp{rev: from}, to)
	if err != nil {
		return nil, err
	}
	defer func() { err = closeAfter(h, err) }()
	slice = &historySlice{from: from, to: to}
	for n := 0; h.next(); n++ {
		if (n >= s.scanLimits.slice || slice.bytes() >= maxSliceBytes) && h.at.rev != slice.changes[n-1].at.rev {
			slice.to = h.at.rev - 1
			break
		}
		slice.changes = append(slice.changes, slicedChange{h.at, len(slice.keys), len(slice.keys) + len(h.key)})
		slice.keys, slice.byKey = append(slice.keys, h.key...), append(slice.byKey, int32(n))
	}
	slices.SortFunc(slice.byKey, func(a, b int32) int { return bytes.Compare(slice.key(a), slice.key(b)) })
	return slice, h.err
}

// sliceList has the cached slices of one store's content, in order and without overlap. The cache's mutex protects it.
type sliceList struct{ slices []*historySlice }

// search returns the index of the first slice that ends at rev or later.
func (l *sliceList) search(rev int64) int {
	return sort.Search(len(l.slices), func(i int) bool { return l.slices[i].to >= rev })
}

// HistoryCache lets lagging watchers share their scans of history. Several stores can use one cache, and all groups
// of a store must use the same. The zero value is empty and ready, and it is safe for concurrent use.
type HistoryCache struct {
	mu    sync.Mutex
	lists map[*historySlice]*sliceList
	bytes int
}

// find returns the cached slice that contains rev. On a miss, gapEnd is the last revision of the uncached gap. c may be nil.
func (c *HistoryCache) find(l *sliceList, rev int64) (slice *historySlice, gapEnd int64) {
	if c == nil {
		return nil, math.MaxInt64
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch i := l.search(rev); {
	case i == len(l.slices):
		return nil, math.MaxInt64
	case l.slices[i].from > rev:
		return nil, l.slices[i].from - 1
	default:
		return l.slices[i], 0
	}
}

// add caches a slice, unless a concurrent scan has cached some of its revisions.
func (c *HistoryCache) add(l *sliceList, slice *historySlice) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := l.search(slice.from); i < len(l.slices) && l.slices[i].from <= slice.to {
		return
	}
	c.bytes += slice.bytes()
	// Eviction is random. With LRU, successive scans of a history that exceeds the cache would never hit.
	for old, list := range c.lists {
		if c.bytes <= maxHistoryCacheBytes {
			break
		}
		i := list.search(old.from)
		list.slices, c.bytes = slices.Delete(list.slices, i, i+1), c.bytes-old.bytes()
		delete(c.lists, old)
	}
	if c.lists == nil {
		c.lists = make(map[*historySlice]*sliceList)
	}
	c.lists[slice], l.slices = l, slices.Insert(l.slices, l.search(slice.from), slice)
}
