// Package lock implements the lock API and etcd's Lock and Election services.
//
// A lock is a FIFO queue of leased keys under NAME/, ordered by create revision. That is the layout of
// etcd's recipes, so all these APIs exclude each other. Unlike in the recipes, the server waits: each node
// watches a queue once for all its local waiters and wakes only the next holder.
//
// docs/design/locks.md describes the protocol and its invariants. The package is not a public API.
package lock
