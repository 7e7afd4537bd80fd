// Package remote sends calls that need a leader to the leader's node, over package peer, and
// those of a gateway without a replica to a provider of the shard. A request is a method byte and arguments. A response is a code byte and a result or error text.
// methods.go lists all methods.
//
// A call is sent once. If it finds no leader or certainly had no effect, it returns
// raft.ErrNotLeader or raft.ErrNotApplied, as a local call does. If its outcome is unknown,
// it returns raft.ErrNotLeader if it is idempotent and raft.ErrTimeout otherwise. An
// unrecognized error never counts as "not applied".
//
// # Compatibility
//
// Different versions communicate during an upgrade, so numbers and field positions never
// change. New fields are appended, and older nodes ignore them. A sender may omit a field
// only if its release or the negotiated protocol version lacks it. A message whose last field extends to its
// end needs a new method instead. An unknown method is rejected as malformed and has no effect.
//
// This package is not a public API.
package remote
