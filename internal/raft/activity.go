package raft

// Activity tells a reader which shards may have changed recently. See docs/design/revisions.md#reads-of-quiet-shards.
type Activity struct {
	// Floor is the highest allocated revision that may change any shard, not only the one that requested it.
	Floor int64
	// Last has the highest revision allocated to each shard, at its ID modulo the length. Shards that share a slot
	// only seem busier than they are.
	Last [64]int64
	// SystemIndex is at least the highest log index of the system shard that any node had applied when the oracle request began.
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
