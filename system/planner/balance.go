package planner

import (
	"cmp"
	"fmt"
	"slices"
)

// The margins of a move for balance.
const (
	// minGap is the least difference between two sides, as a fraction of the heavier one.
	minGap = 0.2
	// minGain is how much lighter the heavier side must become, as a fraction of the weight that it gives up.
	// It keeps noise from moving a shard back.
	minGain = 0.25
)

// gain returns how much lighter the heavier of two sides becomes if one loses and the other gains some weight.
// It returns 0 within the margins.
func gain(from, to, lost, gained float64) float64 {
	g := from - max(from-lost, to+gained)
	if from-to <= minGap*from || g < minGain*lost {
		return 0
	}
	return g
}

// turnBack sends each shard that is between copysets to a closer one, unless going on serves a merge or the balance.
// Its latest move may have been a repair, or have been planned for other copysets.
func (p *planning) turnBack() {
	for turned := true; turned; {
		turned = false
		for _, s := range p.shards {
			if s.merging || s.pinned() {
				continue
			}
			for i, set := range p.Copysets {
				closer := min(overlap(s.after(), set), p.Factor) > overlap(s.after(), p.Copysets[s.copyset])
				if closer && p.hasRoom(i, s) {
					p.assign(s, i)
					turned = true
				}
			}
		}
	}
}

// hasRoom reports whether the balance is no worse with a shard on another copyset than on its own.
func (p *planning) hasRoom(copyset int, s *placed) bool {
	if p.shardsOn(copyset) == 0 {
		return true
	}
	// Half the margin of a move for balance keeps noise from turning one back.
	added := s.weight * float64(p.Factor) / float64(len(p.Copysets[copyset]))
	return !p.measuring() && p.shardsOn(s.copyset) > 1 && p.level(copyset)+added-p.level(s.copyset) < minGain/2*added
}

// balance changes the targets of shards to even out first the copysets and then the nodes of the large one.
func (p *planning) balance() {
	if p.measuring() {
		return
	}
	for moved := true; moved; {
		moved = p.balanceCopysets()
	}
	for moved := true; moved; {
		moved = p.balanceNodes()
	}
}

// movable reports whether a shard rests on its target and may be moved for balance.
func (s *placed) movable() bool {
	return s.reason == "" && !s.merging && !s.pinned() && !s.Move.Running && !s.Move.Backoff && s.Leader != 0 && slices.Equal(s.StoringNodes, s.target)
}

// balanceCopysets moves the shard to another copyset that gains most, and reports whether there is one.
func (p *planning) balanceCopysets() bool {
	shards, levels := make([]int, len(p.Copysets)), make([]float64, len(p.Copysets))
	for i := range levels {
		shards[i], levels[i] = p.shardsOn(i), p.level(i)
	}
	var best *placed
	var copyset int
	var most float64
	for _, s := range p.shards {
		if !s.movable() || shards[s.copyset] == 1 {
			continue
		}
		total := s.weight * float64(p.Factor)
		for i, set := range p.Copysets {
			g := gain(levels[s.copyset], levels[i], total/float64(len(p.Copysets[s.copyset])), total/float64(len(set)))
			if shards[i] == 0 {
				// A few shards cannot use all nodes of a large copyset, so its level hides what an empty one gains.
				g = max(g, min(s.weight, p.weight[slices.MaxFunc(s.target, p.byWeight)]-s.weight))
			}
			if g > most && (shards[i] == 0 || !slices.ContainsFunc(set, s.reverses)) {
				best, copyset, most = s, i, g
			}
		}
	}
	if best == nil {
		return false
	}
	best.reason = fmt.Sprintf("the group %s carries %.0f%% less per node than %s",
		p.names(p.Copysets[copyset]), 100*(1-levels[copyset]/levels[best.copyset]), p.names(p.Copysets[best.copyset]))
	if shards[copyset] == 0 {
		best.reason = fmt.Sprintf("the group %s has no shard", p.names(p.Copysets[copyset]))
	}
	p.assign(best, copyset)
	return true
}

func (p *planning) byWeight(a, b uint64) int { return cmp.Compare(p.weight[a], p.weight[b]) }

// balanceNodes moves the replica within a copyset that gains most, and reports whether there is one. Only a
// copyset with leftover nodes has a choice.
func (p *planning) balanceNodes() bool {
	var best *placed
	var from, to uint64
	var most float64
	for _, s := range p.shards {
		if !s.movable() {
			continue
		}
		for _, b := range without(p.Copysets[s.copyset], s.target) {
			for _, a := range s.target {
				g := gain(p.weight[a], p.weight[b], s.weight, s.weight)
				if g > most && !s.reverses(b) && p.crowding(replaced(s.target, a, b)) <= p.crowding(s.target) {
					best, from, to, most = s, a, b, g
				}
			}
		}
	}
	if best == nil {
		return false
	}
	best.reason = fmt.Sprintf("%s carries %.0f%% less than %s", p.Name(to), 100*(1-p.weight[to]/p.weight[from]), p.Name(from))
	if !slices.ContainsFunc(p.shards, func(s *placed) bool { return slices.Contains(s.target, to) }) {
		best.reason = p.Name(to) + " has no replica"
	}
	p.retarget(best, replaced(best.target, from, to))
	return true
}
