// Package raft runs Raft groups, called shards, on dragonboat. It batches commands into log
// entries, applies them to a Machine, provides read barriers, and sends snapshots to lagging
// replicas. It does not interpret commands.
//
//	Host       the replicas of one process that share a Raft log
//	Replica    one member of one shard: Propose, Confirm, leader status
//	Machine    the replicated state machine
//	Leadership the state that a leader keeps in memory
//
// A command applies at most once. Only the caller retries it, and only after a definite
// "not applied". See docs/design/replication.md for the protocol and DESIGN.md for the files.
package raft
