package router

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/contract/leader"
	"github.com/latchkey-db/latchkey/shard"
)

// atLeader calls fn with the leader of d, again while it certainly did nothing, within
// the time that a call may take.
func (r *Router) atLeader(ctx context.Context, d dataShard, fn func(context.Context, leader.Leader) error) error {
	first := true
	return d.call(ctx, func(ctx context.Context, l leader.Leader) error {
		if !first && r.replaced(d) {
			return shard.ErrFrozen // its replicas may be gone
		}
		first = false
		return fn(ctx, l)
	})
}
