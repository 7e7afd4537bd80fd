package planner

import (
	"cmp"
	"slices"
)

// Initial returns the nodes that store each shard of a new cluster. It uses only c.Factor, which must be between 1 and
// the number of nodes, and the nodes' order, IDs and zones.
//
// Consecutive nodes form copysets, of which the last also takes the leftover nodes. Copysets then exchange nodes to span
// more zones. Each shard goes to the copyset with the fewest shards per node.
func Initial(c *Cluster, shards int) [][]uint64 {
	p := &planning{Cluster: c}
	sets := make([][]uint64, len(c.Nodes)/c.Factor)
	for i, n := range c.Nodes {
		at := min(i/c.Factor, len(sets)-1)
		sets[at] = append(sets[at], n.ID)
	}
	for improved := true; improved; {
		sets, improved = p.swapForZones(sets)
	}
	storing, assigned, replicas := make([][]uint64, shards), make([]int, len(sets)), make(map[uint64]int)
	for i := range storing {
		at := 0
		for j := range sets {
			if assigned[j]*len(sets[at]) < assigned[at]*len(sets[j]) {
				at = j
			}
		}
		assigned[at]++
		for range c.Factor {
			best := slices.MinFunc(without(sets[at], storing[i]), func(a, b uint64) int {
				return cmp.Or(cmp.Compare(p.sameZone(storing[i], a), p.sameZone(storing[i], b)), cmp.Compare(replicas[a], replicas[b]))
			})
			storing[i] = replaced(storing[i], 0, best)
			replicas[best]++
		}
	}
	return storing
}
