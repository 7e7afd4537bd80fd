// Package shardwait lets a request tell its scheduler which shards it is about to wait for. The scheduler can then
// keep the requests that need an unavailable shard from occupying the workers of others.
package shardwait

import "context"

type key struct{}

// With returns a context whose announcements go to admit. If admit returns an error, the request fails with it.
func With(ctx context.Context, admit func(shards []uint64) error) context.Context {
	return context.WithValue(ctx, key{}, admit)
}

// Announce reports that the request needs these shards. It must be called on the request's own goroutine, and
// before the request has any effect.
func Announce(ctx context.Context, shards []uint64) error {
	if admit, ok := ctx.Value(key{}).(func([]uint64) error); ok {
		return admit(shards)
	}
	return nil
}
