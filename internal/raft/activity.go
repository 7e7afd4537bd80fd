package raft

// Activity tells a reader which shards may have changed recently. See docs/design/revisions.md#reads-of-quiet-shards.
type Activity struct {
	// Floor is the highest revision allocated to a write that may span shards. Every shard counts as changed up to it.
	Floor int64
	// Last holds the highest revision allocated to each shard, indexed by shard ID modulo 64. A collision is safe: it only
	// makes a quiet shard look recently changed.
	Last [64]int64
	// SystemIndex is a read index for the system shard: no node had applied a later entry when the oracle request began.
	SystemIndex uint64
}

// Record notes that the oracle has allocated revisions up to rev to a shard's leader.
func (a *Activity) Record(by Leading, rev int64) {
	if by.Confined {
		a.Last[by.ShardID%uint64(len(a.Last))] = rev
	} else {
		a.Floor = rev
	}
}

// Of returns the highest allocated revision that can change a shard.
func (a *Activity) Of(shardID uint64) int64 {
	return max(a.Floor, a.Last[shardID%uint64(len(a.Last))])
}
