// Package placement maps the keyspace to shards. It has only types
// and pure functions; package system stores the map.
//
//	Map           the owner of each position
//	FirstMap      the map of a new cluster
//
// Positions order lease IDs first and keys second (see keys.Position and keys.LeasePosition).
package placement
