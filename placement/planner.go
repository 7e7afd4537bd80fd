package placement

// Lead says which node leads a shard.
type Lead struct {
	Shard, Node uint64
}

// Handover is a leadership that a node should give to another.
type Handover struct {
	Shard, To uint64
}
