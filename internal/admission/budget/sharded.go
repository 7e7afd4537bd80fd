package budget

import "sync"

// Sharded is one Budget for each shard, so that a shard without a quorum blocks no other.
type Sharded struct {
	config Config
	// budgets maps shard IDs to budgets. Those of retired shards stay, so that the totals never decrease.
	budgets sync.Map
}

// Of returns the budget of a shard. s may be nil.
func (s *Sharded) Of(shardID uint64) *Budget {
	if s == nil {
		return nil
	}
	found, ok := s.budgets.Load(shardID)
	if !ok {
		found, _ = s.budgets.LoadOrStore(shardID, New(s.config))
	}
	b, _ := found.(*Budget)
	return b
}

// Usage adds up all shards, except that Limit and Used are those of the fullest.
func (s *Sharded) Usage() Usage {
	sum := Usage{Name: s.config.Name, Limit: s.config.Limit}
	for _, found := range s.budgets.Range {
		b, _ := found.(*Budget)
		u := b.Usage()
		sum.Used, sum.Waiting, sum.Heaviest = max(sum.Used, u.Used), sum.Waiting+u.Waiting, append(sum.Heaviest, u.Heaviest...)
		sum.Waits, sum.Waited, sum.Refusals = sum.Waits+u.Waits, sum.Waited+u.Waited, sum.Refusals+u.Refusals
	}
	sum.Heaviest = Heaviest(sum.Heaviest)
	return sum
}
