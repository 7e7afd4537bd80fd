package mvcc

import "sync/atomic"

// Stats holds a Store's gauges, and its counters since it was opened.
type Stats struct {
	// Keys is the number of current keys, and Compacted the compaction revision, -1
	// if there was none.
	Keys, Compacted int64
	// Puts, Deletes and Ranges count operations, including those in transactions. Txns counts the transactions that ran
	// more than one operation. PutBytes is the total size of the keys and values put.
	Puts, Deletes, Ranges, Txns, PutBytes int64
	// LeaseDeletes counts the expired or revoked leases whose keys were deleted. As in etcd, Deletes omits them.
	LeaseDeletes int64
	// PhysicallyCompacted counts the versions that CompactPhysically has removed.
	PhysicallyCompacted int64
	// Lagging is the number of watchers that read history, and Queued the number of
	// events that wait to be polled.
	Lagging, Queued int64
	// KeyLocks is the number of cross-shard transactions that have key locks.
	KeyLocks int
}

// Writes returns the number of operations that change keys. A lock cycle has two, also if it ends with its lease.
func (s Stats) Writes() int64 { return s.Puts + s.Deletes + s.LeaseDeletes }

// counters holds the store's atomics that readers and the Writer update, mostly for Stats.
type counters struct {
	puts, deletes, leaseDeletes, ranges, txns, putBytes, physicallyCompacted atomic.Int64
	// scanned counts the changes and keys that lagging watchers have examined.
	scanned atomic.Int64
	// byCreation is set once a request could have used the creation index. Publish then builds the index.
	byCreation atomic.Bool
}

// Stats returns the store's current statistics.
func (s *Store) Stats() Stats {
	st := s.state.Load()
	c := &s.counters
	stats := Stats{
		Keys: int64(st.cur.Len()), Compacted: st.compact,
		Puts: c.puts.Load(), Deletes: c.deletes.Load(), LeaseDeletes: c.leaseDeletes.Load(), Ranges: c.ranges.Load(), Txns: c.txns.Load(),
		PutBytes: c.putBytes.Load(), PhysicallyCompacted: c.physicallyCompacted.Load(), KeyLocks: st.keyLocks.len(),
	}
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	stats.Lagging, stats.Queued = int64(s.hub.lagging), int64(s.hub.queued)
	return stats
}

// countTxn counts a transaction if its chosen branch has more than one operation.
func (c *counters) countTxn(b *branch) {
	if b.operations() > 1 {
		c.txns.Add(1)
	}
}

// operations returns the number of operations in the branch, with nested transactions flattened.
func (b *branch) operations() int {
	n := len(b.ops) - len(b.nested)
	for i := range b.nested {
		n += b.nested[i].operations()
	}
	return n
}
