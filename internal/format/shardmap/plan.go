package shardmap

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// Limits of a map.
const (
	// MaxShards bounds the data shards that a split may lead to.
	MaxShards = 256
	// MaxSplitKey bounds the length of a split key in bytes.
	MaxSplitKey = 1024
)

// The reasons for which there is no plan.
var (
	// ErrBadKey is returned for a split key that is missing, empty, too long or given twice.
	ErrBadKey = errors.New("invalid split key")
	// ErrIsSplit is returned for a split at an existing split point.
	ErrIsSplit = errors.New("already a split point")
	// ErrNoSplit is returned for a merge at a key that is no split point.
	ErrNoSplit = errors.New("not a split point")
	// ErrTooMany is returned for a split that would exceed MaxShards.
	ErrTooMany = errors.New("too many shards")
)

// Plan replaces some shards of a map by new ones.
type Plan struct {
	// Sources and Targets are shard IDs in key order.
	Sources, Targets []uint64
	// Map is the map afterwards.
	Map Map
}

// Range is what one shard owns. Shards own their lease positions in the order of their keys.
type Range struct {
	Shard uint64
	// Keys are the users' keys.
	Keys keys.Span
	// leases is the first lease position, and leasesEnd the next shard's.
	leases, leasesEnd uint64
}

// Ranges returns the shards in key order.
func (m Map) Ranges() []Range {
	var ranges []Range
	for i, p := range m.Locate(keys.Position(nil), nil) {
		r := Range{Shard: p.Shard}
		if i > 0 {
			r.Keys.Start, r.leases = keys.AtPosition(p.Start), ranges[i-1].leasesEnd
			ranges[i-1].Keys.End = r.Keys.Start
		}
		r.leasesEnd = r.leases
		for _, span := range m.Owned(p.Shard) {
			if _, end, ok := keys.LeaseRange(span); ok {
				r.leasesEnd = end
			}
		}
		ranges = append(ranges, r)
	}
	return ranges
}

// mapOf is the inverse of Ranges.
func mapOf(ranges []Range) Map {
	var m Map
	add := func(start []byte, shard uint64) {
		if len(m) == 0 {
			m = Map{{Start: []byte{}, Shard: shard}}
		} else if m[len(m)-1].Shard != shard {
			m = append(m, Span{Start: start, Shard: shard})
		}
	}
	for _, r := range ranges {
		if r.leases < r.leasesEnd {
			add(binary.BigEndian.AppendUint64(keys.LeaseSection(1)[0].Start, r.leases), r.Shard)
		}
	}
	for _, r := range ranges {
		add(keys.Position(r.Keys.Start), r.Shard)
	}
	return m
}

// Split plans new split points. Target IDs count up from next.
func (m Map) Split(at [][]byte, next uint64) (p Plan, err error) {
	at, old := slices.SortedFunc(slices.Values(at), bytes.Compare), m.Ranges()
	if err := checkSplits(at, old); err != nil {
		return p, err
	}
	var ranges []Range
	for _, r := range old {
		starts := [][]byte{r.Keys.Start}
		for ; len(at) > 0 && r.Keys.Contains(at[0]); at = at[1:] {
			starts = append(starts, at[0])
		}
		if len(starts) == 1 {
			ranges = append(ranges, r)
			continue
		}
		p.Sources = append(p.Sources, r.Shard)
		// New borders are even, so that a lease and its lock-delay lease stay together (keys.DelayLease).
		step, leases := (r.leasesEnd-r.leases)/uint64(len(starts)), r.leases
		for i, start := range starts {
			part := Range{Shard: next, Keys: keys.Span{Start: start}, leases: leases, leasesEnd: r.leasesEnd}
			if i+1 < len(starts) {
				part.leasesEnd = max(leases, (leases+step)&(math.MaxUint64-1))
			}
			ranges, p.Targets = append(ranges, part), append(p.Targets, next)
			leases, next = part.leasesEnd, next+1
		}
	}
	p.Map = mapOf(ranges)
	return p, nil
}

// checkSplits validates sorted split keys.
func checkSplits(at [][]byte, old []Range) error {
	switch {
	case len(at) == 0:
		return fmt.Errorf("%w: give at least one key", ErrBadKey)
	case len(old)+len(at) > MaxShards:
		return fmt.Errorf("%w: the split would make %d, and the limit is %d", ErrTooMany, len(old)+len(at), MaxShards)
	}
	for i, key := range at {
		switch {
		case len(key) == 0:
			return fmt.Errorf("%w: it is empty", ErrBadKey)
		case len(key) > MaxSplitKey:
			return fmt.Errorf("%w: it has %d bytes, and the limit is %d", ErrBadKey, len(key), MaxSplitKey)
		case bytes.Equal(key, []byte{0}):
			return fmt.Errorf("%w: no key sorts before %q", ErrBadKey, key)
		case i > 0 && bytes.Equal(key, at[i-1]):
			return fmt.Errorf("%w: %q is given twice", ErrBadKey, key)
		case startingAt(old, key) > 0:
			return fmt.Errorf("%q is %w", key, ErrIsSplit)
		}
	}
	return nil
}

// Merge plans the removal of a split point. The target's ID is next.
func (m Map) Merge(at []byte, next uint64) (Plan, error) {
	ranges := m.Ranges()
	i := startingAt(ranges, at)
	if i <= 0 {
		return Plan{}, fmt.Errorf("%q is %w", at[:min(len(at), MaxSplitKey)], ErrNoSplit)
	}
	left, right := ranges[i-1], ranges[i]
	merged := Range{Shard: next, Keys: left.Keys, leases: left.leases, leasesEnd: right.leasesEnd}
	return Plan{Sources: []uint64{left.Shard, right.Shard}, Targets: []uint64{next}, Map: mapOf(slices.Replace(ranges, i-1, i+1, merged))}, nil
}

func startingAt(ranges []Range, key []byte) int {
	return slices.IndexFunc(ranges, func(r Range) bool { return bytes.Equal(r.Keys.Start, key) })
}

// Owner returns the shard that owns a position. The map must not be empty.
func (m Map) Owner(position []byte) uint64 { return m.Locate(position, keys.Next(position))[0].Shard }
