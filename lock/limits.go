package lock

import (
	"slices"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/latchkey-db/latchkey/internal/budget"
)

// shardReserve is how many waiters and background cleanups a shard gets after other shards have used up a limit of the node.
const shardReserve = 1024

// shardLimits keep the requests for an unavailable shard from crowding out those for the others.
type shardLimits struct {
	// leavingClients enforces maxLeaving, leavingLocks maxLeavingLock, and leaving maxLeavingShard.
	leavingClients gates[budget.Client]
	leavingLocks   gates[string]
	leaving        chan struct{}
	reserve        *semaphore.Weighted
	// left counts the completed cancellations.
	left atomic.Int64
}

// limitsOf returns the limits of the shard of a key.
func (s *Service) limitsOf(key string) *shardLimits {
	id := s.shardOf([]byte(key))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.limits[id] == nil {
		s.limits[id] = &shardLimits{leaving: make(chan struct{}, maxLeavingShard), reserve: semaphore.NewWeighted(shardReserve)}
	}
	return s.limits[id]
}

// admit takes one unit per lock name from a limit of the node, or else from the reserve of the names' only shard. It returns
// the semaphore to release them to, or nil if there is no room.
func (s *Service) admit(limit *semaphore.Weighted, names ...string) *semaphore.Weighted {
	units := int64(len(names))
	if limit.TryAcquire(units) {
		return limit
	}
	if !s.store.Divided([]byte{0}, []byte{0}) {
		return nil
	}
	of := func(name string) *shardLimits { return s.limitsOf(prefixOf([]byte(name))) }
	shard := of(names[0])
	if slices.ContainsFunc(names[1:], func(name string) bool { return of(name) != shard }) || !shard.reserve.TryAcquire(units) {
		return nil
	}
	return shard.reserve
}
