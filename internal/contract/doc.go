// Package contract declares the full interfaces between the server's layers, and the parameters that pass
// through them. Package contract/leader has those that need the types of package shard.
//
//	Backend       what package api needs of the node
//	LockBackend   what package lock needs of the server
//	UserStore     what the router needs of the system shard
//	OtherShards   what a data shard needs of the router
//	Observer      what a data shard reports to the metrics
//
// A new feature extends these interfaces. Their counterparts in the public packages are released and cannot change;
// each constructor adapts those once, in its package's deprecated.go.
//
// Whatever weakens or skips a check is a parameter: Query, AuthEpoch and Quota. A context carries only the caller's
// identity, its connection and the accounts that pay for the call. The exception is Carry, which only the adapters use.
//
// The input of a safety check is a method of these interfaces, so that no configuration can leave it out.
//
// A wrapper that guards or meters does not embed what it wraps, so a new method
// does not compile until every wrapper handles it.
package contract
