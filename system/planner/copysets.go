package planner

import (
	"cmp"
	"maps"
	"slices"
)

// chooseCopysets divides the usable nodes into copysets of Factor nodes, of which one also takes the leftover
// nodes. It keeps the previous copysets while shards are on their way there: a shard that is half moved
// would suggest others.
func (p *planning) chooseCopysets() {
	previous := p.Previous
	p.Copysets = p.deriveCopysets()
	if p.fits(previous) {
		old, fresh := p.cost(previous), p.cost(p.Copysets)
		if old.zones < fresh.zones || old.zones == fresh.zones && (old.copies > 0 || fresh.copies > 0) {
			p.Copysets = previous
		}
	}
	zones := make(map[string]bool)
	for _, n := range p.usable {
		zones[p.Node(n).Zone] = true
	}
	for _, set := range p.Copysets {
		if len(zones) > 1 && len(set) >= p.Factor && p.Factor > 2 && p.exposed(set) {
			p.warnf("the shards on %s lose their quorum if one zone fails; add, start or undrain nodes in other zones", p.names(set))
		}
	}
}

// exposed reports whether a shard on a set of nodes loses its quorum with one zone. The set must not be empty.
func (p *planning) exposed(set []uint64) bool { return slices.Max(p.spread(set)) > (p.Factor-1)/2 }

// fits reports whether copysets have exactly the usable nodes, in groups of the right sizes.
func (p *planning) fits(copysets [][]uint64) bool {
	all := slices.Sorted(slices.Values(slices.Concat(copysets...)))
	return slices.Equal(all, p.usable) && len(copysets) == max(len(all)/p.Factor, 1) &&
		!slices.ContainsFunc(copysets, func(set []uint64) bool { return len(set) < min(p.Factor, len(all)) })
}

// deriveCopysets returns copysets that are spread over zones and close to the present placement.
func (p *planning) deriveCopysets() [][]uint64 {
	count := len(p.usable) / p.Factor
	if count <= 1 {
		return [][]uint64{p.usable}
	}
	groups := p.clusters()
	sets, rest := groups[:count], slices.Concat(groups[count:]...)
	for i := range sets {
		for len(sets[i]) < p.Factor {
			best := slices.MinFunc(rest, func(a, b uint64) int {
				return cmp.Or(cmp.Compare(p.sameZone(sets[i], a), p.sameZone(sets[i], b)), cmp.Compare(p.shared(sets[i], b), p.shared(sets[i], a)))
			})
			sets[i], rest = replaced(sets[i], 0, best), replaced(rest, best, 0)
		}
	}
	// The leftover nodes join the copyset that already has some, that shares their shards, or that is heaviest.
	large := 0
	for i, set := range sets {
		if cmp.Or(cmp.Compare(len(set), len(sets[large])), cmp.Compare(p.shared(set, rest...), p.shared(sets[large], rest...)),
			cmp.Compare(p.shared(set, set...), p.shared(sets[large], sets[large]...))) > 0 {
			large = i
		}
	}
	sets[large] = slices.Sorted(slices.Values(slices.Concat(sets[large], rest)))
	for improved := true; improved; {
		sets, improved = p.swapForZones(sets)
	}
	slices.SortFunc(sets, slices.Compare)
	return sets
}

// clusters groups the usable nodes that hold the same shards, largest group first. At most one group is
// larger than Factor, by no more than the leftover nodes.
func (p *planning) clusters() [][]uint64 {
	groups := make([][]uint64, len(p.usable))
	for i, n := range p.usable {
		groups[i] = []uint64{n}
	}
	// Sets of nodes that store many shards go first. A shard that has just moved may be between two
	// copysets.
	type evidence struct{ stable, all int }
	votes := make(map[*placed]evidence, len(p.shards))
	for _, s := range p.shards {
		var e evidence
		storing := s.after()
		for _, other := range p.shards {
			if !other.pinned() && slices.Equal(storing, other.after()) {
				e.all++
				e.stable += 1 - rank(other.Move.Recent || other.Move.Running)
			}
		}
		votes[s] = e
	}
	for _, s := range slices.SortedStableFunc(slices.Values(p.shards), func(a, b *placed) int {
		return cmp.Or(cmp.Compare(votes[b].stable, votes[a].stable), cmp.Compare(votes[b].all, votes[a].all))
	}) {
		groups = p.unite(groups, s.after())
	}
	slices.SortStableFunc(groups, func(a, b []uint64) int { return cmp.Or(cmp.Compare(len(b), len(a)), slices.Compare(a, b)) })
	return groups
}

// unite joins the groups that contain some nodes, unless the result would be too large.
func (p *planning) unite(groups [][]uint64, nodes []uint64) [][]uint64 {
	var joined []uint64
	var others [][]uint64
	limit := p.Factor + len(p.usable)%p.Factor
	for _, g := range groups {
		if overlap(g, nodes) > 0 {
			joined = append(joined, g...)
			continue
		}
		others = append(others, g)
		if len(g) > p.Factor {
			limit = p.Factor
		}
	}
	if len(joined) == 0 || len(joined) > limit {
		return groups
	}
	slices.Sort(joined)
	return append(others, joined)
}

// shared returns the weight of the replicas on some nodes whose shards also have a replica in a set.
func (p *planning) shared(set []uint64, nodes ...uint64) (weight float64) {
	for _, s := range p.shards {
		if storing := s.after(); overlap(storing, set) > 0 {
			weight += s.weight * float64(overlap(storing, nodes))
		}
	}
	return weight
}

// swapForZones exchanges the two nodes that improve the spread over zones with the fewest copies.
func (p *planning) swapForZones(sets [][]uint64) (best [][]uint64, improved bool) {
	best = sets
	var least cost
	for i := range sets {
		for j := range i {
			before := p.crowding(sets[i]) + p.crowding(sets[j])
			for _, a := range sets[i] {
				for _, b := range sets[j] {
					next := slices.Clone(sets)
					next[i], next[j] = replaced(sets[i], a, b), replaced(sets[j], b, a)
					if p.crowding(next[i])+p.crowding(next[j]) >= before {
						continue
					}
					if c := p.cost(next); !improved || cmp.Or(cmp.Compare(c.copies, least.copies), cmp.Compare(c.zones, least.zones)) < 0 {
						best, least, improved = next, c, true
					}
				}
			}
		}
	}
	return best, improved
}

// cost rates copysets: their crowding in zones, and the replicas that must be copied to reach them.
type cost struct{ zones, copies int }

func (p *planning) cost(sets [][]uint64) (c cost) {
	for _, set := range sets {
		c.zones += p.crowding(set)
	}
	for _, s := range p.shards {
		if s.pinned() {
			continue
		}
		most, storing := 0, s.after()
		for _, set := range sets {
			most = max(most, overlap(storing, set))
		}
		c.copies += max(p.Factor-most, 0)
	}
	return c
}

// spread returns how many of a shard's replicas lie in each zone, if they are spread as widely as a set allows.
func (p *planning) spread(set []uint64) []int {
	available := make(map[string]int)
	var sizes []int
	for _, n := range set {
		if zone := p.Node(n).Zone; zone == "" {
			sizes = append(sizes, 1)
		} else {
			available[zone]++
		}
	}
	sizes = append(sizes, slices.Sorted(maps.Values(available))...)
	counts := make([]int, len(sizes))
	for left := min(p.Factor, len(set)); left > 0; {
		for i := 0; i < len(sizes) && left > 0; i++ {
			if counts[i] < sizes[i] {
				counts[i]++
				left--
			}
		}
	}
	return counts
}

// crowding is lowest for a set whose replicas can all lie in different zones.
func (p *planning) crowding(set []uint64) (sum int) {
	for _, count := range p.spread(set) {
		sum += count * count
	}
	return sum
}

// sameZone counts the other nodes of a set in a node's zone.
func (p *planning) sameZone(set []uint64, node uint64) (count int) {
	zone := p.Node(node).Zone
	for _, n := range set {
		if zone != "" && n != node && p.Node(n).Zone == zone {
			count++
		}
	}
	return count
}

// rank sorts the elements with a property after the others.
func rank(property bool) int {
	if property {
		return 1
	}
	return 0
}
