// Package feed carries watch events from a provider of a shard to a gateway without a replica.
//
// A gateway has one Feed per remote shard, whatever the number of its watchers, and the provider has a Source
// for it. The gateway polls for one frame at a time, which is the flow control. No call is retried: after
// any failure the gateway opens a new feed, on any provider, with each watcher at its cursor.
//
// See docs/design/remote-shards.md.
//
// This package is not a public API.
package feed
