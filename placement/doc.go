// Package placement maps the keyspace to shards and plans leader balancing. It has only types
// and pure functions; package system stores the map.
//
//	Map           the owner of each position
//	FirstMap      the map of a new cluster
//	NextHandover  the next leadership that a node should transfer
//
// Positions order lease IDs first and keys second (see keys.Position and keys.LeasePosition).
package placement
