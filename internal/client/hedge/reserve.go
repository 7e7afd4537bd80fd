package hedge

import (
	"context"
	"time"
)

type reserveKey struct{}

// WithReserve returns a context for opening a session whose holder needs the last 1/parts of the TTL to stop its work.
// The session's renewals then treat the start of that time as their deadline.
func WithReserve(ctx context.Context, parts int) context.Context {
	return context.WithValue(ctx, reserveKey{}, parts)
}

// Reserve returns the time that WithReserve has set aside, or 0.
func Reserve(ctx context.Context, ttl time.Duration) time.Duration {
	if parts, ok := ctx.Value(reserveKey{}).(int); ok {
		return ttl / time.Duration(parts)
	}
	return 0
}
