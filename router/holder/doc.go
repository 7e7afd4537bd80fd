// Package holder is the protocol between a gateway without a replica of a data shard and a holder, a node
// that has one: the messages, the search for a holder, and the state that a holder keeps between calls.
//
// Package router implements both sides, and package remote carries the calls. See
// docs/design/remote-shards.md.
package holder

//go:generate go run -C ../../tools ./protogen .. router/holder/holder.proto
