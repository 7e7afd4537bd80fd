// Package system implements the system shard, which replicates cluster-wide state: members,
// shards, the shard map, the revision oracle, alarms, users and roles.
//
// Every node has a replica and publishes each state as an immutable value, so readers take no
// lock.
//
//	Machine   the state machine
//	State     one published state
//	Cluster   this node's view of the state, and the calls that change it
//	Leader    the calls that only the system shard's leader serves
//
// This package is not a public API.
package system
