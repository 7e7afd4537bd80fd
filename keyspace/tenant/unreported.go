package tenant

// reportLag is the number of intervals within which a node learns the new size of a shard that it has no replica of.
const reportLag = 4

// Unreported returns the bytes that this gateway has recently put under quotas in shards without a local replica.
// The node's figure for the store's size may lack them.
func (e *Enforcer) Unreported() (bytes int64) {
	for i := range e.unreported {
		bytes += e.unreported[i].Load()
	}
	return bytes
}

// ageUnreportedLocked starts a new interval and forgets the oldest.
func (e *Enforcer) ageUnreportedLocked() {
	for i := reportLag - 1; i > 0; i-- {
		e.unreported[i].Store(e.unreported[i-1].Load())
	}
	e.unreported[0].Store(0)
}
