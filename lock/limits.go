package lock

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// shardReserve is how many waiters and background cleanups a shard gets after other shards have used up a limit of the node.
const shardReserve = 1024

// shardLimits keep the requests for an unavailable shard from crowding out those for the others.
type shardLimits struct {
	// leavingClients enforces maxLeaving, leavingLocks maxLeavingLock, and leaving maxLeavingShard.
	leavingClients gates[budget.Client]
	leavingLocks   gates[string]
	leaving        chan struct{}
	reserve        *budget.Budget
	// left counts the completed cancellations.
	left atomic.Int64
}

// limitsOf returns the limits of the shard of a key.
func (s *Service) limitsOf(key string) *shardLimits {
	id := s.shardOf([]byte(key))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.limits[id] == nil {
		s.limits[id] = &shardLimits{leaving: make(chan struct{}, maxLeavingShard), reserve: fairLimit(shardReserve)}
	}
	return s.limits[id]
}

// fairLimit returns a limit of which no single client can take all.
func fairLimit(units int64) *budget.Budget { return budget.New(budget.Config{Limit: units}) }

// admit takes one unit per lock name for the client of ctx, from a limit of the node or else from the reserve of the
// names' only shard. It returns nil if there is no room.
func (s *Service) admit(ctx context.Context, limit *budget.Budget, names ...string) *budget.Grant {
	units := int64(len(names))
	grant, ok := limit.TryAcquire(ctx, units)
	if !ok && s.store.Divided([]byte{0}, []byte{0}) {
		of := func(name string) *shardLimits { return s.limitsOf(prefixOf([]byte(name))) }
		if shard := of(names[0]); !slices.ContainsFunc(names[1:], func(name string) bool { return of(name) != shard }) {
			grant, ok = shard.reserve.TryAcquire(ctx, units)
		}
	}
	if !ok {
		return nil
	}
	return &grant
}
