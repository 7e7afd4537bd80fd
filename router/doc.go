// Package router sends requests to the shards that own their keys and leases. It enforces the
// request timeout, retries commands that certainly did not apply, and merges responses.
//
//	key or lease -> position -> shard -> leader
//
// A linearizable read gets a read barrier from the shard's leader, waits for the local replica
// to reach it, and reads that replica. A serializable read uses the local state. For a shard
// without a local replica, a node that has one does this.
//
// This package is not a public API.
package router
