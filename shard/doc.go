// Package shard implements the state machine of a data shard, which holds versioned keys and
// leases, and the background work of its leader.
//
//	Data          a replica; the Machine that internal/raft drives
//	AuthBarrier   the auth epoch barrier for users' writes
//	Precondition  a write's authorization precondition
//	Descriptor    the shard descriptor: owned positions and source of revisions
//	Command       a request or a transaction step on its way to the leader
//	Step          a Prepare or decision of a cross-shard transaction
//
// The apply_*.go files are deterministic. DESIGN.md maps the files to the protocols.
//
// This package is not a public API.
package shard
