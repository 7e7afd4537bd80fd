package router

import (
	"context"

	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
)

// atLeader calls fn with the leader of d. Within the request timeout, it retries attempts that certainly had no effect.
func (r *Router) atLeader(ctx context.Context, d dataShard, fn func(context.Context, leader.Leader) error) error {
	first := true
	return d.call(ctx, func(ctx context.Context, l leader.Leader) error {
		if !first && r.replaced(d) {
			return shard.ErrFrozen // the routing has replaced d, whose replicas may be gone
		}
		first = false
		return fn(ctx, l)
	})
}
