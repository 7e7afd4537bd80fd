// Package provider is the protocol between a gateway without a replica of a data shard and a provider, a node
// that has one: the messages, the search for a provider, and the state that a provider keeps between calls.
//
// Package router implements both sides, and package remote carries the calls. See
// docs/design/remote-shards.md.
//
// This package is not a public API.
package provider

//go:generate go run -C ../../tools ./protogen .. router/provider/provider.proto
