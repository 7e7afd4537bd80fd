// Package raftid relates replica IDs to the IDs by which dragonboat knows the replicas. Dragonboat cannot demote a voter,
// so a demoted replica returns under a later Raft ID (docs/design/voters.md). No package outside internal/raft sees Raft IDs.
package raftid

// Generation is one increment of a Raft ID's upper 32 bits; the lower 32 are the replica ID.
const Generation = 1 << 32

// Replica returns the replica ID in a Raft ID.
func Replica(raftID uint64) uint64 { return raftID % Generation }
