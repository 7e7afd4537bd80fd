package planner

import (
	"cmp"
	"math"
	"slices"
)

// The planner aims at one shard per copyset. Picture the load as a line in the order of the keys: the ideal borders divide
// it into one fair share per copyset. A split adds a border only if that is clearly nearer to an ideal one than any other,
// and a merge under load never removes the nearest. So neither undoes the other.

// The margins of a split for load, in fair shares.
const (
	// maxLoad is the most that a node may carry, and minLoad the least that a copyset may, before the load is uneven.
	maxLoad = 1.2
	minLoad = 0.7
	// minApproach is how much nearer to an ideal border a split must come.
	minApproach = 0.08
)

// sampleError bounds the error of Cut.Share. A split must also come nearer by this share of its shard's load.
const sampleError = 0.05

// fair returns the load that each copyset should carry. Leftover nodes do not count, because one shard cannot use them.
func (p *planning) fair() float64 { return p.load / float64(max(len(p.Copysets), 1)) }

// idealBorders returns the offsets that divide the load into fair shares.
func (p *planning) idealBorders() (offsets []float64) {
	for i := 1; i < len(p.Copysets); i++ {
		offsets = append(offsets, float64(i)*p.fair())
	}
	return offsets
}

// keepBorders notes the shard that starts nearest to each ideal border.
func (p *planning) keepBorders() {
	if len(p.shards) < 2 || p.load == 0 || p.measuring() {
		return
	}
	for _, ideal := range p.idealBorders() {
		nearest := slices.MinFunc(p.shards[1:], func(a, b *placed) int {
			return cmp.Compare(math.Abs(a.offset-ideal), math.Abs(b.offset-ideal))
		})
		p.Needed = append(p.Needed, nearest.ID)
	}
	p.Needed = slices.Compact(p.Needed)
}

// uneven reports whether the load is far from even once the shards have reached their targets.
func (p *planning) uneven() bool {
	if len(p.Copysets) < 2 {
		return false
	}
	nodes, copysets := make(map[uint64]float64), make([]float64, len(p.Copysets))
	var most float64
	for _, s := range p.shards {
		copysets[s.copyset] += s.Load
		for _, n := range s.target {
			nodes[n] += s.Load
			most = max(most, nodes[n])
		}
	}
	return most > maxLoad*p.fair() || slices.Min(copysets) < minLoad*p.fair()
}

// straddles reports whether an ideal border lies so far inside a shard that a split could approach it.
func (p *planning) straddles(s *placed) bool {
	return slices.ContainsFunc(p.idealBorders(), func(ideal float64) bool { return s.depth(ideal) >= p.leastApproach(s) })
}

// depth returns the distance from an offset to the nearer end of the shard. It is negative outside.
func (s *placed) depth(offset float64) float64 { return min(offset-s.offset, s.offset+s.Load-offset) }

func (p *planning) leastApproach(s *placed) float64 {
	return max(minApproach*p.fair(), sampleError*s.Load)
}

// bestCut returns the split key that approaches an ideal border most, or nil if none does so clearly.
func (p *planning) bestCut(s *placed) (key []byte) {
	cuts := s.Cuts
	if len(cuts) == 0 && s.LoadKey != nil {
		cuts = []Cut{{Key: s.LoadKey, Share: 0.5}}
	}
	most := p.leastApproach(s)
	for _, ideal := range p.idealBorders() {
		for _, c := range cuts {
			if approach := s.depth(ideal) - math.Abs(s.offset+c.Share*s.Load-ideal); approach > most {
				key, most = c.Key, approach
			}
		}
	}
	return key
}
