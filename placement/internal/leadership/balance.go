package leadership

import (
	"cmp"
	"maps"
	"slices"
)

// shardLeader names the node that leads a shard.
type shardLeader struct{ Shard, Node uint64 }

// handover is a leadership that this node should transfer to another.
type handover struct{ Shard, To uint64 }

// balance is what a node knows when it decides whether it leads too many shards.
type balance struct {
	self uint64
	// oracle is the node that should lead the fewest data shards; 0 for none.
	oracle uint64
	// count is the number of data shards that each node leads.
	count map[uint64]int
	// targets are the nodes that could take over each shard that self leads.
	targets map[uint64][]uint64
}

// countLeads returns how many of some shards each node leads.
func countLeads(leads []shardLeader) map[uint64]int {
	count := make(map[uint64]int)
	for _, lead := range leads {
		count[lead.Node]++
	}
	return count
}

// load counts 2 for each data shard that a node leads and 1 for the oracle, which thus only breaks ties.
func (b balance) load(node uint64) int { return 2*b.count[node] + rank(node == b.oracle) }

// next returns the leadership that self should transfer. The target must end up with less load than self
// has now, so that no leadership passes back and forth.
func (b balance) next() (h handover, ok bool) {
	nodes := slices.Concat(slices.Collect(maps.Values(b.targets))...)
	if len(nodes) == 0 {
		return h, false
	}
	to := slices.MinFunc(nodes, func(x, y uint64) int { return cmp.Or(b.load(x)-b.load(y), cmp.Compare(x, y)) })
	if b.load(to)+2 >= b.load(b.self) {
		return h, false
	}
	shards := slices.DeleteFunc(slices.Sorted(maps.Keys(b.targets)), func(id uint64) bool { return !slices.Contains(b.targets[id], to) })
	// Nodes that start together pick different shards for the same target.
	return handover{Shard: shards[to%uint64(len(shards))], To: to}, true
}

// exclude rules a node out as a target.
func (b balance) exclude(node uint64) {
	for id, nodes := range b.targets {
		b.targets[id] = slices.DeleteFunc(nodes, func(n uint64) bool { return n == node })
	}
}
