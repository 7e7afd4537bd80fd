package sample

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/router/reports"
)

const (
	// minSide is the least share of the load on each side of a split key, and maxCrossing the share of the
	// requests with keys on both sides that rules it out.
	minSide     = 0.25
	maxCrossing = 0.01
	// parts is the number of equal parts between which cuts are sought. It allows exact halves, thirds and quarters.
	parts = 24
	// maxDrift is how much a cut's share may differ between two samples.
	maxDrift = 0.1
)

// interval is a sampled request or key.
type interval struct {
	// Span covers all its keys.
	keys.Span

	// lock is the directory of a lock that it uses, or nil.
	lock []byte
	// weight is the number of a request's writes, or a key's size. A request without keys has none.
	weight float64
	// unnamedGrant says that the request grants a lease on any shard, because it names no lock.
	unnamedGrant bool
}

// divide returns the shares of a sample that lie before and from a key, and whether the key is inside a lock.
func divide(sample []interval, key []byte) (left, right float64, inLock bool) {
	var total float64
	for _, s := range sample {
		total += s.weight
		switch {
		case bytes.Compare(s.Start, key) >= 0:
			right += s.weight
		case !s.Unbounded() && bytes.Compare(s.End, key) <= 0:
			left += s.weight
		}
		inLock = inLock || s.lock != nil && len(key) > len(s.lock) && bytes.HasPrefix(key, s.lock)
	}
	return left / total, right / total, inLock
}

// separates returns the share of a sample that lies before a key, and whether the key divides no lock and few requests.
func separates(sample []interval, key []byte) (share float64, ok bool) {
	left, right, inLock := divide(sample, key)
	return left, !inLock && left > 0 && right > 0 && 1-left-right < maxCrossing
}

// qualifies reports whether a key divides a sample evenly enough.
func qualifies(sample []interval, key []byte) bool {
	left, right, inLock := divide(sample, key)
	return !inLock && left >= minSide && right >= minSide && 1-left-right < maxCrossing
}

// starts returns the distinct starts of a sample's intervals but the first, in order, with the shares that start before them.
func starts(sample []interval) (cuts []reports.Cut) {
	sorted := slices.DeleteFunc(slices.Clone(sample), func(s interval) bool { return s.weight == 0 })
	slices.SortFunc(sorted, func(a, b interval) int { return bytes.Compare(a.Start, b.Start) })
	var total float64
	for i, s := range sorted {
		if i > 0 && !bytes.Equal(s.Start, sorted[i-1].Start) {
			cuts = append(cuts, reports.Cut{Key: s.Start, Share: total})
		}
		total += s.weight
	}
	for i := range cuts {
		cuts[i].Share /= total
	}
	return cuts
}

// around returns the cuts within some distance of a share, nearest first.
func around(cuts []reports.Cut, share, distance float64) []reports.Cut {
	near := slices.DeleteFunc(slices.Clone(cuts), func(c reports.Cut) bool { return math.Abs(c.Share-share) > distance })
	slices.SortStableFunc(near, func(a, b reports.Cut) int { return cmp.Compare(math.Abs(a.Share-share), math.Abs(b.Share-share)) })
	return near
}

// choose returns the best-balanced start of an interval that qualifies, or nil.
func choose(sample []interval) []byte {
	for _, c := range around(starts(sample), 0.5, 0.5-minSide) {
		if qualifies(sample, c.Key) {
			return c.Key
		}
	}
	return nil
}

// chooseCuts returns the keys that come closest to dividing a sample into equal parts, in order.
func chooseCuts(sample []interval) (cuts []reports.Cut) {
	all := starts(sample)
	for i := 1.0; i < parts; i++ {
		for _, c := range around(all, i/parts, 0.5/parts) {
			if _, ok := separates(sample, c.Key); ok {
				cuts = append(cuts, c)
				break
			}
		}
	}
	return cuts
}

// confirm returns the cuts that divide a new sample as they did the last one. Their shares are the means of both.
func confirm(sample []interval, cuts []reports.Cut) (confirmed []reports.Cut) {
	for _, c := range cuts {
		if share, ok := separates(sample, c.Key); ok && math.Abs(share-c.Share) <= maxDrift {
			confirmed = append(confirmed, reports.Cut{Key: c.Key, Share: (share + c.Share) / 2})
		}
	}
	return confirmed
}

// candidates are the keys that one sample proposes.
type candidates struct {
	// key is the best-balanced one. If it is nil, so are the cuts.
	key  []byte
	cuts []reports.Cut
}

func propose(sample []interval) (c candidates) {
	c.key = choose(sample)
	if c.key != nil {
		c.cuts = chooseCuts(sample)
	}
	return c
}

// advise checks the candidates of the previous sample against a new one, and returns those of the new one.
func advise(sample []interval, previous candidates) (a reports.Advice, next candidates) {
	var grants float64
	for _, s := range sample {
		if s.unnamedGrant {
			grants++
		}
	}
	a.UnnamedGrants = grants / float64(len(sample))
	next = propose(sample)
	switch hot, isLock := hottest(sample); {
	case next.key == nil && hot != nil:
		a.Hot, a.HotIsLock = hot, isLock
	case next.key == nil:
		a.Obstacle = "no key divides its load without dividing a lock or more than 1% of the writes"
	case previous.key == nil:
	case qualifies(sample, previous.key):
		a.Key, a.Cuts = previous.key, confirm(sample, previous.cuts)
	default:
		a.Obstacle = "its load moves through the keyspace, as with ever-rising names"
	}
	return a, next
}

// hottest returns the lock or key that takes at least half of a sample, or nil. A lock's name is its directory
// without the final slash.
func hottest(sample []interval) (name []byte, isLock bool) {
	type target struct {
		name   string
		isLock bool
	}
	weights := make(map[target]float64)
	var total float64
	for _, s := range sample {
		total += s.weight
		if s.lock != nil {
			weights[target{string(bytes.TrimSuffix(s.lock, []byte("/"))), true}] += s.weight
		} else if s.weight > 0 && s.IsPoint() {
			weights[target{string(s.Start), false}] += s.weight
		}
	}
	for t, weight := range weights {
		if weight > total/2 {
			return []byte(t.name), t.isLock
		}
	}
	return nil, false
}
