package shardmap

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func split(at ...string) (list [][]byte) {
	for _, key := range at {
		list = append(list, []byte(key))
	}
	return list
}

func TestBadPlans(t *testing.T) {
	m := FirstMap(split("m"))
	var many []string
	for i := range MaxShards - 1 {
		many = append(many, fmt.Sprint(i))
	}
	for want, requests := range map[error][][]string{
		ErrBadKey:  {nil, {""}, {"\x00"}, {"a", "a"}, {strings.Repeat("k", MaxSplitKey+1)}},
		ErrIsSplit: {{"m"}, {"a", "m"}},
		ErrTooMany: {many},
	} {
		for _, at := range requests {
			if _, err := m.Split(split(at...), 4); !errors.Is(err, want) {
				t.Errorf("split at %.20q: %v, want %v", at, err, want)
			}
		}
	}
	for _, at := range []string{"", "a", "mm"} {
		if _, err := m.Merge([]byte(at), 4); !errors.Is(err, ErrNoSplit) {
			t.Errorf("merge at %q: %v", at, err)
		}
	}
}

func TestSplitDividesLeasesEvenly(t *testing.T) {
	p, err := FirstMap(nil).Split(split("x", "m"), 3)
	if err != nil {
		t.Fatal(err)
	}
	owned := make(map[uint64]int)
	for id := range int64(3000) {
		owned[p.Map.Owner(keys.LeasePosition(id))]++
	}
	for _, id := range []uint64{3, 4, 5} {
		if owned[id] < 900 {
			t.Errorf("leases by shard: %v", owned)
		}
	}
}

// Whatever is split and merged, the targets own exactly what the sources did, and other shards keep what they had.
func TestPlansMoveOnlyTheSources(t *testing.T) {
	rnd := rand.New(rand.NewPCG(testenv.Seed(t), 1))
	points := []string{"040", "080"}
	m, next := FirstMap(split(points...)), uint64(5)
	for round := range 300 {
		// The first rounds halve the last shard until it has no lease position left.
		at := fmt.Sprintf("%03d", 100+round)
		if round > 70 {
			at = fmt.Sprintf("%03d", rnd.IntN(180))
		}
		p, err := m.Split(split(at), next)
		if i, found := slices.BinarySearch(points, at); found {
			p, err = m.Merge([]byte(at), next)
			points = slices.Delete(points, i, i+1)
		} else {
			points = slices.Insert(points, i, at)
		}
		if err != nil {
			t.Fatal(err)
		}
		union := func(m Map, shards ...uint64) string {
			var spans []keys.Span
			for _, id := range shards {
				spans = append(spans, m.Owned(id)...)
			}
			return fmt.Sprint(keys.NewSet(spans...))
		}
		if was, is := union(m, p.Sources...), union(p.Map, p.Targets...); was != is {
			t.Fatalf("at %s: the sources owned %s, and the targets own %s", at, was, is)
		}
		var starts []string
		for _, r := range p.Map.Ranges() {
			starts = append(starts, string(r.Keys.Start))
			if r.Shard < next && round%10 == 0 && union(m, r.Shard) != union(p.Map, r.Shard) {
				t.Fatalf("at %s: shard %d has changed", at, r.Shard)
			}
			if r.Shard >= next && r.leases%2 == 1 && !slices.ContainsFunc(m.Ranges(), func(o Range) bool { return o.leases == r.leases || o.leasesEnd == r.leases }) {
				t.Fatalf("at %s: a new border separates a lease from its lock-delay lease", at)
			}
		}
		if !slices.Equal(starts[1:], points) || !slices.IsSortedFunc(p.Map, func(a, b Span) int { return bytes.Compare(a.Start, b.Start) }) {
			t.Fatalf("at %s: the split points are %v, want %v", at, starts, points)
		}
		m, next = p.Map, next+uint64(len(p.Targets))
	}
}
