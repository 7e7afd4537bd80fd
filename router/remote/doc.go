// Package remote sends calls that need a leader to the leader's node, and those of a gateway without a replica to a provider
// of the shard. Each file declares the [peercall] methods of one subject, with their handlers and their callers.
//
// A call is sent once. If it finds no leader or certainly had no effect, it returns
// raft.ErrNotLeader or raft.ErrNotApplied, as a local call does. If its outcome is unknown,
// it returns raft.ErrNotLeader if it is idempotent and raft.ErrTimeout otherwise. An
// unrecognized error never counts as "not applied".
//
// This package is not a public API.
package remote
