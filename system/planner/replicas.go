package planner

import (
	"cmp"
	"fmt"
	"slices"
)

// chooseTargets gives each shard a copyset and the nodes in it that are to hold the shard.
func (p *planning) chooseTargets() {
	// Shards that need no change go first, so that the others fill the remaining room.
	var open []*placed
	for _, s := range p.shards {
		closest, storing := p.closestCopysets(s), s.after()
		if len(closest) == 1 && len(storing) == p.Factor && overlap(storing, p.Copysets[closest[0]]) == p.Factor {
			p.assign(s, closest[0])
		} else {
			open = append(open, s)
		}
	}
	for _, s := range open {
		p.assign(s, slices.MinFunc(p.closestCopysets(s), func(a, b int) int { return cmp.Compare(p.level(a), p.level(b)) }))
	}
}

// closestCopysets returns the copysets that a shard is closest to.
func (p *planning) closestCopysets(s *placed) (closest []int) {
	storing := s.after()
	// A shard changes its copyset one replica at a time. Its latest move suggests the direction, which turnBack checks.
	if from, to := p.copysetOf(s.Move.From), p.copysetOf(s.Move.To); !s.Move.Cancelled && !s.Move.Manual &&
		from >= 0 && to >= 0 && from != to && slices.Contains(storing, s.Move.To) {
		return []int{to}
	}
	most := -1
	for i, set := range p.Copysets {
		switch n := min(overlap(storing, set), p.Factor); {
		case n > most:
			most, closest = n, []int{i}
		case n == most:
			closest = append(closest, i)
		}
	}
	return closest
}

// copysetOf returns the index of a node's copyset, or -1.
func (p *planning) copysetOf(node uint64) int {
	return slices.IndexFunc(p.Copysets, func(set []uint64) bool { return slices.Contains(set, node) })
}

// shardsOn counts the shards that are assigned to a copyset.
func (p *planning) shardsOn(copyset int) (count int) {
	for _, s := range p.shards {
		count += rank(s.copyset == copyset)
	}
	return count
}

// level returns the average weight on the nodes of a copyset.
func (p *planning) level(copyset int) (weight float64) {
	for _, n := range p.Copysets[copyset] {
		weight += p.weight[n]
	}
	return weight / float64(len(p.Copysets[copyset]))
}

// assign assigns a shard to a copyset. The target is spread over zones first, keeps existing replicas
// second, and prefers light nodes third. A pinned shard keeps its usable replicas wherever they are.
func (p *planning) assign(s *placed, copyset int) {
	p.retarget(s, nil)
	storing, candidates := s.after(), p.Copysets[copyset]
	var target []uint64
	if s.pinned() {
		if kept := without(storing, without(storing, p.usable)); len(kept) < p.Factor {
			target = kept
		} else {
			candidates = kept
		}
	}
	for candidates = without(candidates, target); len(target) < p.Factor && len(candidates) > 0; {
		best := slices.MinFunc(candidates, func(a, b uint64) int {
			return cmp.Or(cmp.Compare(p.sameZone(target, a), p.sameZone(target, b)),
				cmp.Compare(rank(!slices.Contains(storing, a)), rank(!slices.Contains(storing, b))),
				cmp.Compare(rank(p.avoids(s, a)), rank(p.avoids(s, b))), cmp.Compare(p.weight[a], p.weight[b]))
		})
		target, candidates = replaced(target, 0, best), replaced(candidates, best, 0)
	}
	s.copyset = copyset
	p.retarget(s, target)
}

// retarget changes a shard's target and the weights of the nodes.
func (p *planning) retarget(s *placed, target []uint64) {
	for _, n := range s.target {
		p.weight[n] -= s.weight
	}
	for _, n := range target {
		p.weight[n] += s.weight
	}
	s.target = target
}

// avoids reports whether a node is a poor choice for a new replica of a shard.
func (p *planning) avoids(s *placed, node uint64) bool {
	return !p.Node(node).Up || p.Node(node).Short || s.Move.Backoff && s.Move.To == node
}

// reverses reports whether a new replica on a node would undo the shard's recent move.
func (s *placed) reverses(to uint64) bool {
	return to != 0 && s.Move.Recent && !s.Move.Cancelled && s.Move.From == to
}

// moveReplicas plans one move towards its target for each shard that is not moving. Repairs go first.
func (p *planning) moveReplicas() {
	var optional []*placed
	for _, s := range p.shards {
		if s.Move.Running {
			continue
		}
		if step, needed := p.repair(s); needed {
			p.addMove(s, step)
		} else {
			optional = append(optional, s)
		}
	}
	for _, s := range optional {
		if step, needed := p.align(s); needed {
			p.addMove(s, step)
		}
	}
}

func (p *planning) addMove(s *placed, step Step) {
	step.Action, step.Shard = MoveReplica, s.ID
	step.Wait = cmp.Or(p.paused(), p.unsafe(s.Shard, step.From, step.To), step.Wait,
		when(s.Move.Backoff && s.Move.To == step.To, "the same move was cancelled recently"),
		when(step.To != 0 && p.incoming[step.To] >= maxIncoming, p.Name(step.To)+" is receiving other replicas"))
	if step.Wait == "" {
		p.incoming[step.To]++
	}
	p.Steps = append(p.Steps, step)
}

// repair returns the step that replaces a replica on a node that is gone, or restores the factor.
func (p *planning) repair(s *placed) (step Step, needed bool) {
	gone := slices.DeleteFunc(slices.Concat(s.StoringNodes, s.Learners), func(n uint64) bool { return p.Node(n).gone() == "" })
	if len(gone) > 0 {
		// A replica that is down goes first, because the others still count for the quorum.
		step.From = slices.MinFunc(gone, func(a, b uint64) int {
			return cmp.Compare(rank(slices.Contains(s.Healthy, a)), rank(slices.Contains(s.Healthy, b)))
		})
		step.Reason = p.Name(step.From) + " " + p.Node(step.From).gone()
		if slices.Contains(s.Learners, step.From) || len(without(s.StoringNodes, gone)) >= p.Factor {
			return step, true
		}
	} else if len(s.StoringNodes) < p.Factor {
		step.Reason = fmt.Sprintf("the shard has %d of %d replicas", len(s.StoringNodes), p.Factor)
	} else {
		return step, false
	}
	free := without(p.usable, s.StoringNodes)
	if len(free) == 0 {
		if len(s.StoringNodes) > p.Factor {
			return step, true
		}
		p.warnf("only %d nodes can hold replicas, and the replication factor is %d; start or add a node", len(p.usable), p.Factor)
		return step, false
	}
	// A repair leaves the copyset if its nodes cannot take the replica now.
	kept := replaced(s.StoringNodes, step.From, 0)
	step.To = slices.MinFunc(free, func(a, b uint64) int {
		return cmp.Or(cmp.Compare(rank(p.avoids(s, a)), rank(p.avoids(s, b))),
			cmp.Compare(rank(!slices.Contains(s.target, a)), rank(!slices.Contains(s.target, b))),
			cmp.Compare(p.sameZone(kept, a), p.sameZone(kept, b)), cmp.Compare(p.weight[a], p.weight[b]))
	})
	return step, true
}

// align returns the next step towards the target of a shard that needs no repair.
func (p *planning) align(s *placed) (step Step, needed bool) {
	surplus, missing := without(s.StoringNodes, s.target), without(s.target, s.StoringNodes)
	if len(surplus) == 0 || len(s.target) < p.Factor {
		return step, false
	}
	// A shard that one zone can stop does not wait for the rest of the cluster, and gains a new zone first.
	urgent := p.exposed(s.StoringNodes) && !p.exposed(s.target)
	if len(missing) > 0 {
		step.To = slices.MinFunc(missing, func(a, b uint64) int {
			return cmp.Or(rank(urgent)*cmp.Compare(p.sameZone(s.StoringNodes, a), p.sameZone(s.StoringNodes, b)), cmp.Compare(rank(s.reverses(a)), rank(s.reverses(b))))
		})
	}
	// The replica that shares its zone with most others goes first, and the leader last.
	with := replaced(s.StoringNodes, 0, step.To)
	step.From = slices.MinFunc(surplus, func(a, b uint64) int {
		return cmp.Or(cmp.Compare(p.sameZone(with, b), p.sameZone(with, a)),
			cmp.Compare(rank(p.copysetOf(a) == s.copyset), rank(p.copysetOf(b) == s.copyset)), cmp.Compare(rank(a == s.Leader), rank(b == s.Leader)))
	})
	spreads := p.crowding(s.target) < p.crowding(s.StoringNodes)
	switch {
	case s.reason != "":
		step.Reason = s.reason
	case step.To == 0:
		step.Reason = fmt.Sprintf("the shard has %d replicas, and the replication factor is %d", len(s.StoringNodes), p.Factor)
	case p.copysetOf(step.From) == s.copyset || spreads:
		step.Reason = "the replicas can be spread over more zones"
	default:
		step.Reason = "the shard belongs on the group " + p.names(p.Copysets[s.copyset])
	}
	step.Wait = cmp.Or(when(!urgent || p.Resharding, p.unsettled()), p.unhealthy(s.Shard), when(s.Move.Backoff, "its last move was cancelled recently"),
		when(s.merging && s.reverses(step.To) && !spreads, "the step would reverse a recent move"))
	return step, true
}
