// Package reshardcmd defines the Raft commands of a reshard, for data shards and for the system shard,
// and a data shard's stored stage. See docs/design/resharding.md.
package reshardcmd

//go:generate go run -C ../../../tools ./protogen ../internal format/reshardcmd/reshard.proto
