// Package authepoch carries the auth epoch at which a request was authorized to a shard's leader. It is for
// requests that the leader serves without a log entry; a write has the epoch in its shard.Guard.
package authepoch

import "context"

type key struct{}

// With returns a context for a request that was authorized at an epoch.
func With(ctx context.Context, epoch uint64) context.Context {
	return context.WithValue(ctx, key{}, epoch)
}

// From returns the epoch of a request. A request from a node of an earlier version has none.
func From(ctx context.Context) (epoch uint64, ok bool) {
	epoch, ok = ctx.Value(key{}).(uint64)
	return epoch, ok
}
