// Package lease stores and times the leases of one shard. It has two independent parts:
//
//	Table  every replica   TTL, incarnation and attached keys; changed only at apply
//	Clock  the leader      remaining time; in memory, discarded with the leadership
//
// The package starts no goroutine and reads no clock or randomness. Callers pass monotonic
// time as a time.Duration since any fixed moment.
//
// A lease never expires before its TTL has elapsed since its grant or last renewal. It may
// expire later. docs/design/leases.md explains how pauses and leader changes are handled.
//
// # States on the clock
//
//	         Grant, Start
//	              |         Renew
//	              v        +------+
//	+---------> live <-----+      |
//	|             | half the TTL without a renewal: CheckpointsDue
//	|             v
//	|       checkpointed    the remaining time is checkpointed in the log
//	|             | TTL elapsed: Due
//	| Withdraw    v
//	+--------- ending   renewals wait for the outcome
//	              | applied
//	              v
//	            Remove
//
// After CheckpointsDue returns a lease, the next leader may find a checkpoint for it. A renewal must
// then not be acknowledged until an entry that clears the checkpoint has applied. Renew
// reports this condition, and CheckpointCleared ends it.
//
// This package is not a public API.
package lease
