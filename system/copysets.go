package system

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// place gives a new cluster its replication factor. The nodes form disjoint copysets of that size in the
// order of their names, and the last copyset also takes the leftover nodes. Each shard goes to the copyset
// with the fewest shards per node, and rotates over that copyset's nodes.
//
// With everywhere, all nodes keep their replicas, and the placement driver drops the surplus later.
func (b *bootstrap) place(factor int, everywhere bool) error {
	if factor < 0 || factor > len(b.Nodes) {
		return fmt.Errorf("%w: the factor is %d, and the initial cluster has %d nodes", ErrTooFewNodes, factor, len(b.Nodes))
	}
	b.Placement = PlacementRecord{Factor: factor, HadFactor: true}
	// An older node cannot decode this command, so there is no lower version to agree on.
	b.Cluster.Version, b.Cluster.Created = places, places
	all := b.Shards[0]
	b.System = all.Replicas
	if everywhere {
		return nil
	}
	nodes := slices.SortedFunc(slices.Values(b.Nodes), func(x, y NodeRecord) int {
		return cmp.Or(cmp.Compare(len(x.Name), len(y.Name)), cmp.Compare(x.Name, y.Name), cmp.Compare(x.ID, y.ID))
	})
	copysets := slices.Collect(slices.Chunk(nodes, factor))[:len(nodes)/factor]
	copysets[len(copysets)-1] = nodes[(len(copysets)-1)*factor:]
	shards := make([]int, len(copysets))
	for i := range b.Shards {
		at := 0
		for j := range copysets {
			if shards[j]*len(copysets[at]) < shards[at]*len(copysets[j]) {
				at = j
			}
		}
		replicas := make(map[uint64]uint64, factor)
		for j := range factor {
			node := copysets[at][(shards[at]*factor+j)%len(copysets[at])].ID
			replicas[all.replicaOn(node)] = node
		}
		shards[at]++
		b.Shards[i].Replicas, b.Shards[i].Born = replicas, maps.Clone(replicas)
	}
	return nil
}
