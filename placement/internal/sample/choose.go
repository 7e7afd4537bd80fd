package sample

import (
	"bytes"
	"fmt"
	"slices"
	"sort"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/router/reports"
)

const (
	// minSide is the least share of the load on each side of a split key, and maxCrossing the share of the
	// requests with keys on both sides that rules it out.
	minSide     = 0.25
	maxCrossing = 0.01
	// maxGrants is the share of lease grants from which a shard is not split. A lock cycle with a lease of its
	// own has one grant in three or four requests.
	maxGrants = 0.2
)

// interval is a sampled request or key.
type interval struct {
	// Span covers all its keys.
	keys.Span

	// lock is the directory of a lock that it uses, or nil.
	lock   []byte
	weight float64
	// grant says that the request is a lease grant. Requests without keys have no weight.
	grant bool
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

// qualifies reports whether a key divides a sample well enough.
func qualifies(sample []interval, key []byte) bool {
	left, right, inLock := divide(sample, key)
	return !inLock && left >= minSide && right >= minSide && 1-left-right < maxCrossing
}

// choose returns the best-balanced start of an interval that qualifies, or nil.
func choose(sample []interval) []byte {
	sorted := slices.DeleteFunc(slices.Clone(sample), func(s interval) bool { return s.weight == 0 })
	slices.SortFunc(sorted, func(a, b interval) int { return bytes.Compare(a.Start, b.Start) })
	type candidate struct {
		key []byte
		// before is the weight of the intervals that start before key.
		before float64
	}
	var candidates []candidate
	var total float64
	for i, s := range sorted {
		if i > 0 && !bytes.Equal(s.Start, sorted[i-1].Start) {
			candidates = append(candidates, candidate{s.Start, total})
		}
		total += s.weight
	}
	smaller := func(c candidate) float64 { return min(c.before, total-c.before) / total }
	sort.SliceStable(candidates, func(i, j int) bool { return smaller(candidates[i]) > smaller(candidates[j]) })
	for _, c := range candidates {
		if smaller(c) < minSide {
			break
		}
		if qualifies(sorted, c.key) {
			return c.key
		}
	}
	return nil
}

// advise checks the key that was chosen from the previous sample against a new one. It also returns the key to
// check against the next sample.
func advise(sample []interval, candidate []byte) (a reports.Advice, next []byte) {
	var grants int
	for _, s := range sample {
		if s.grant {
			grants++
		}
	}
	next = choose(sample)
	switch hot, isLock := hottest(sample); {
	case next == nil && hot != nil:
		a.Hot, a.HotIsLock = hot, isLock
	case float64(grants) >= maxGrants*float64(len(sample)):
		a.Obstacle = fmt.Sprintf("%d%% of its requests grant leases, which would mostly lie on another shard than their keys; reuse leases or use the lock API",
			100*grants/len(sample))
	case next == nil:
		a.Obstacle = "no key divides its load without dividing a lock or more than 1% of the writes"
	case candidate == nil:
	case qualifies(sample, candidate):
		a.Key = candidate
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
